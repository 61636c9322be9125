package transport

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/rtt"
	"github.com/interlock-go/lock/internal/base/tasks"
)

const (
	// RequestTimeout limits the wait for one copy of a request.
	RequestTimeout = 5 * time.Second
	maxCopies      = 5 // of a request over the same connections
	// maxHedged is how many requests may have a recent copy that is unanswered. On a busy server all
	// answers are late, and a copy of each would keep it busy for good.
	maxHedged = 8
)

// Request counts the copies of one request. Each call needs a new one.
type Request struct {
	minDelay time.Duration // the shortest wait before the second copy
	probe    bool          // not measured: as the first sample, a read would make all writes seem late
	sent     atomic.Int32
	open     atomic.Int32 // copies without an answer, which may still be carried out
	unread   atomic.Int32 // copies that were carried out, but whose answers nobody read
}

// Copies returns how many copies were sent.
func (r *Request) Copies() int { return int(r.sent.Load()) }

// InFlight reports whether a copy may still be carried out. After a timeout or a broken connection
// that stays true for ever.
func (r *Request) InFlight() bool { return r.open.Load() > 0 }

// Unread reports whether a copy was carried out whose answer the caller did not get. It is final
// once the call has returned and InFlight has been false, so ask in that order.
func (r *Request) Unread() bool { return r.unread.Load() > 0 }

// newSenders returns the goroutines for the copies of requests. A new one would have to grow its
// stack for gRPC, which costs a tenth of a request's time in the client.
func newSenders(life context.Context) *tasks.Pool[func()] {
	return tasks.NewPool(life, func(send func()) { send() })
}

// hedge sends a request, and another copy of it whenever the answer is late: a frozen
// server keeps its connection open but does not answer. The client sends each copy to the
// next server. The first answer counts. The other copies are not cancelled, so that their
// answers show that they can no longer be carried out.
func (c *Client) hedge[T any](ctx context.Context, req *Request, send func(context.Context) (T, error)) (T, error) {
	if ctx.Err() != nil {
		var none T
		return none, ctx.Err()
	}
	type answer struct {
		res T
		err error
	}
	answers := make(chan answer, 2*maxCopies)
	var generation <-chan struct{} // of the connections that the last copy used
	reconnected := func() bool { return req.sent.Load() < 2*maxCopies && c.connector.generation() != generation }
	var release func() // frees the request's slot of c.hedging; nil before it has had one
	start := func() {
		answered := release
		generation = c.connector.generation()
		req.sent.Add(1)
		req.open.Add(1)
		c.senders.Go(c.bg.Add(func() {
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), RequestTimeout)
			defer cancel()
			defer context.AfterFunc(c.life, cancel)()
			began := driver.Now()
			res, err := c.guard.skipForeign(ctx, send)
			if err == nil {
				if !req.probe {
					c.latency.observe(driver.Now().Sub(began))
				}
				req.unread.Add(1) // before open falls: see Unread
			}
			if err == nil || IsRefused(err) {
				req.open.Add(-1)
			}
			if answered != nil {
				answered()
			}
			answers <- answer{res, err}
		}))
	}
	start()
	late := max(req.minDelay, c.latency.hedgeDelay())
	next := time.NewTimer(late)
	defer next.Stop()
	var semaphore chan struct{} // nil unless the first copy is due
	for failed := int32(0); ; {
		select {
		case a := <-answers:
			if a.err == nil {
				req.unread.Add(-1)
			}
			if isInterrupted(a.err) && (req.sent.Load() == 1 || reconnected()) {
				start()
			}
			// Another address may serve, so a member that cannot counts as silent for a while.
			retry := cannotServe(a.err) && req.sent.Load() < maxCopies
			failed++
			allFailed := failed == req.sent.Load() && !retry
			if a.err == nil || IsRefused(a.err) || allFailed {
				return a.res, a.err
			}
		case <-next.C:
			reconnect := c.latency.observeTimeout(late)
			if reconnect && c.connector != nil {
				c.connector.replaceAll()
			}
			if release == nil {
				semaphore = c.hedging
			} else if req.sent.Load() < maxCopies {
				start()
			}
			next.Reset(late)
		case semaphore <- struct{}{}:
			semaphore = nil
			release = sync.OnceFunc(func() { <-c.hedging })
			time.AfterFunc(maxSilence, release)
			next.Reset(late)
			if req.sent.Load() < maxCopies {
				start()
			}
		case <-generation:
			generation = nil
			if reconnected() {
				start()
			}
		case <-ctx.Done():
			var none T
			return none, ctx.Err()
		}
	}
}

// latencyTracker decides from round-trip times when to hedge and when to reconnect.
type latencyTracker struct {
	rtt rtt.Estimator

	mu          sync.Mutex
	silent      int            // late answers since the last answer
	since       driver.Instant // when the first of these was requested
	reconnected driver.Instant
}

const (
	// minHedgeDelay is the shortest time after which an answer counts as late.
	minHedgeDelay = 200 * time.Millisecond
	// maxSilence is how long no request must have been answered before the Client makes new
	// connections. An election takes nearly as long.
	maxSilence = time.Second
	// maxExpected limits the wait for busy servers: after a longer one, a silent connection
	// would be found too late for a short TTL.
	maxExpected = time.Second
)

func (lt *latencyTracker) observe(d time.Duration) {
	lt.mu.Lock()
	defer lt.mu.Unlock()
	lt.silent = 0
	if mean, _ := lt.rtt.Smoothed(); mean > 0 {
		d = min(d, 4*max(mean, minHedgeDelay)) // one frozen server must not change the mean much
	}
	lt.rtt.Observe(d)
}

// expected returns the time within which an answer usually comes.
func (lt *latencyTracker) expected() time.Duration {
	mean, deviation := lt.rtt.Smoothed()
	if mean == 0 {
		return time.Second
	}
	deviation = max(deviation, mean/8) // after steady round trips, any jitter would seem late
	return min(max(mean+4*deviation, minHedgeDelay), max(2*mean, maxExpected))
}

// hedgeDelay returns after what time a missing answer is late. While no answers come the time
// grows, so that copies do not overload busy servers.
func (lt *latencyTracker) hedgeDelay() time.Duration {
	expected := lt.expected()
	lt.mu.Lock()
	defer lt.mu.Unlock()
	return max(expected, min(expected<<min(lt.silent, 4), 2*time.Second))
}

// observeTimeout records that an answer is late. It reports whether it is time for new connections:
// no request has been answered for long enough, and the present ones are not new.
func (lt *latencyTracker) observeTimeout(late time.Duration) bool {
	now := driver.Now()
	expected := lt.expected()
	lt.mu.Lock()
	defer lt.mu.Unlock()
	lt.silent++
	if lt.silent == 1 {
		lt.since = now.Add(-late)
	}
	if now.Sub(lt.since) < max(2*expected, maxSilence) || now.Sub(lt.reconnected) < max(time.Second, 4*expected) {
		return false
	}
	lt.reconnected = now
	return true
}
