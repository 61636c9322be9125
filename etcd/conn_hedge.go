package etcd

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/rtt"
)

const (
	requestTimeout = 5 * time.Second // the longest time for one request
	maxCopies      = 5               // of a request over the same connections
	// maxHedged is how many requests may have a recent copy that is unanswered. On a busy server all
	// answers are late, and a copy of each would keep it busy for good.
	maxHedged = 8
)

// hedgeState counts the copies of one request.
type hedgeState struct {
	minDelay time.Duration // the shortest wait before the second copy
	probe    bool          // not measured: as the first sample, a read would make all writes seem late
	sent     atomic.Int32
	open     atomic.Int32 // copies without an answer, which may still be carried out
	unread   atomic.Int32 // copies that were carried out, but whose answers nobody read
}

// hedge sends a request, and another copy of it whenever the answer is late: a frozen
// server keeps its connection open but does not answer. The client sends each copy to the
// next server. The first answer counts. The other copies are not cancelled, so that their
// answers show that they can no longer be carried out.
func hedge[T any](ctx context.Context, st *store, c *hedgeState, send func(context.Context) (T, error)) (T, error) {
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
	reconnected := func() bool { return c.sent.Load() < 2*maxCopies && st.own.generation() != generation }
	var release func() // frees the request's slot of st.hedging; nil before it has had one
	start := func() {
		answered := release
		generation = st.own.generation()
		c.sent.Add(1)
		c.open.Add(1)
		st.bg.Go(func() {
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), requestTimeout)
			defer cancel()
			defer context.AfterFunc(st.life, cancel)()
			began := driver.Now()
			res, err := skipForeign(ctx, st.guard, send)
			if err == nil {
				if !c.probe {
					st.latency.observe(driver.Now().Sub(began))
				}
				c.unread.Add(1) // before open falls: see claimState.mayExist
			}
			if err == nil || refused(err) {
				c.open.Add(-1)
			}
			if answered != nil {
				answered()
			}
			answers <- answer{res, err}
		})
	}
	start()
	late := max(c.minDelay, st.latency.hedgeDelay())
	next := time.NewTimer(late)
	defer next.Stop()
	var semaphore chan struct{} // nil unless the first copy is due
	for failed := int32(0); ; {
		select {
		case a := <-answers:
			if a.err == nil {
				c.unread.Add(-1)
			}
			if isInterrupted(a.err) && (c.sent.Load() == 1 || reconnected()) {
				start()
			}
			// Another address may serve, so a member that cannot counts as silent for a while.
			retry := cannotServe(a.err) && c.sent.Load() < maxCopies
			if failed++; a.err == nil || refused(a.err) || failed == c.sent.Load() && !retry {
				return a.res, a.err
			}
		case <-next.C:
			if st.latency.observeTimeout(late, st.own != nil) {
				st.own.replaceAll()
			}
			if release == nil {
				semaphore = st.hedging
			} else if c.sent.Load() < maxCopies {
				start()
			}
			next.Reset(late)
		case semaphore <- struct{}{}:
			semaphore, release = nil, sync.OnceFunc(func() { <-st.hedging })
			time.AfterFunc(silence, release)
			next.Reset(late)
			if c.sent.Load() < maxCopies {
				start()
			}
		case <-generation:
			if generation = nil; reconnected() {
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
	// silence is how long no request must have been answered before the store makes new
	// connections. An election takes nearly as long.
	silence = time.Second
	// maxExpected limits the wait for busy servers: after a longer one, a silent connection
	// would be found too late for a short TTL.
	maxExpected = time.Second
)

func (p *latencyTracker) observe(d time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.silent = 0
	if mean, _ := p.rtt.Smoothed(); mean > 0 {
		d = min(d, 4*max(mean, minHedgeDelay)) // one frozen server must not change the mean much
	}
	p.rtt.Observe(d)
}

// expected returns the time within which an answer usually comes.
func (p *latencyTracker) expected() time.Duration {
	mean, deviation := p.rtt.Smoothed()
	if mean == 0 {
		return time.Second
	}
	deviation = max(deviation, mean/8) // after steady round trips, any jitter would seem late
	return min(max(mean+4*deviation, minHedgeDelay), max(2*mean, maxExpected))
}

// hedgeDelay returns after what time a missing answer is late. While no answers come the time
// grows, so that copies do not overload busy servers.
func (p *latencyTracker) hedgeDelay() time.Duration {
	expected := p.expected()
	p.mu.Lock()
	defer p.mu.Unlock()
	return max(expected, min(expected<<min(p.silent, 4), 2*time.Second))
}

// observeTimeout records that an answer is late. It reports whether it is time for new connections:
// the store owns them, no request has been answered for long enough, and the present ones
// are not new.
func (p *latencyTracker) observeTimeout(late time.Duration, ours bool) bool {
	now, expected := driver.Now(), p.expected()
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.silent++; p.silent == 1 {
		p.since = now.Add(-late)
	}
	if !ours || now.Sub(p.since) < max(2*expected, silence) || now.Sub(p.reconnected) < max(time.Second, 4*expected) {
		return false
	}
	p.reconnected = now
	return true
}
