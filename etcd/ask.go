package etcd

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/interlock-go/lock/driver"
)

const (
	patience   = 5 * time.Second // the longest time for one request
	mostCopies = 5               // of a request over the same connections
)

// copies counts the copies of one request.
type copies struct {
	least time.Duration // the shortest wait before the second copy
	sent  atomic.Int32
	open  atomic.Int32 // copies without an answer, which may still be carried out
	blind atomic.Int32 // copies that were carried out, but whose answers nobody read
}

// ask sends a request, and another copy of it whenever the answer is late: a frozen
// server keeps its connection open but does not answer. The client sends each copy to the
// next server. The first answer counts. The other copies are not cancelled, so that their
// answers show that they can no longer be carried out.
func ask[T any](ctx context.Context, st *store, c *copies, send func(context.Context) (T, error)) (T, error) {
	if ctx.Err() != nil {
		var none T
		return none, ctx.Err()
	}
	type answer struct {
		res T
		err error
	}
	answers := make(chan answer, 2*mostCopies)
	var last driver.Instant
	start := func() {
		last = driver.Now()
		c.sent.Add(1)
		c.open.Add(1)
		st.bg.Go(func() {
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), patience)
			defer cancel()
			defer context.AfterFunc(st.life, cancel)()
			began := driver.Now()
			res, err := send(ctx)
			if err == nil {
				st.pace.took(driver.Now().Sub(began))
				c.blind.Add(1) // before open falls: see place.mayExist
			}
			if err == nil || refused(err) {
				c.open.Add(-1)
			}
			answers <- answer{res, err}
		})
	}
	start()
	late := max(c.least, st.pace.late())
	next := time.NewTimer(late)
	defer next.Stop()
	for failed := int32(0); ; {
		select {
		case a := <-answers:
			if a.err == nil {
				c.blind.Add(-1)
			}
			if c.sent.Load() == 1 && isInterrupted(a.err) {
				start()
			}
			if failed++; a.err == nil || refused(a.err) || failed == c.sent.Load() {
				return a.res, a.err
			}
		case <-next.C:
			if st.pace.missed(late, st.servers != nil) {
				st.reconnect()
			}
			if sent := c.sent.Load(); sent < mostCopies || sent < 2*mostCopies && st.pace.hasReconnected(last) {
				start()
			}
			next.Reset(late)
		case <-ctx.Done():
			var none T
			return none, ctx.Err()
		}
	}
}

// pace measures how long the servers take to answer, as TCP does (RFC 6298).
type pace struct {
	mu           sync.Mutex
	mean, spread time.Duration
	silent       int            // late answers since the last answer
	since        driver.Instant // when the first of these was requested
	reconnected  driver.Instant
}

const (
	// leastLate is the shortest time after which an answer counts as late.
	leastLate = 200 * time.Millisecond
	// silence is how long no request must have been answered before the store makes new
	// connections. An election takes nearly as long.
	silence = time.Second
	// mostUsual limits the wait for busy servers: after a longer one, a silent connection
	// would be found too late for a short TTL.
	mostUsual = time.Second
)

func (p *pace) took(d time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.silent = 0
	if p.mean == 0 {
		p.mean, p.spread = d, d/2
		return
	}
	d = min(d, 4*max(p.mean, leastLate)) // one frozen server must not change the mean much
	p.spread += ((p.mean - d).Abs() - p.spread) / 4
	p.mean += (d - p.mean) / 8
}

// usual returns the time within which an answer usually comes.
func (p *pace) usual() time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mean == 0 {
		return time.Second
	}
	return min(max(p.mean+4*p.spread, leastLate), max(2*p.mean, mostUsual))
}

// late returns after what time a missing answer is late. While no answers come the time
// grows, so that copies do not overload busy servers.
func (p *pace) late() time.Duration {
	usual := p.usual()
	p.mu.Lock()
	defer p.mu.Unlock()
	return max(usual, min(usual<<min(p.silent, 4), 2*time.Second))
}

// missed records that an answer is late. It reports whether it is time for new connections:
// the store owns them, no request has been answered for long enough, and the present ones
// are not new.
func (p *pace) missed(late time.Duration, ours bool) bool {
	now, usual := driver.Now(), p.usual()
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.silent++; p.silent == 1 {
		p.since = now.Add(-late)
	}
	if !ours || now.Sub(p.since) < max(2*usual, silence) || now.Sub(p.reconnected) < max(time.Second, 4*usual) {
		return false
	}
	p.reconnected = now
	return true
}

// hasReconnected reports whether new connections were made after then.
func (p *pace) hasReconnected(then driver.Instant) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return !p.reconnected.IsZero() && p.reconnected.Sub(then) > 0
}

// reconnect makes the client open new connections. A connection can fall silent for good,
// and the client's pings find that only after 13 s, when a lock may be lost. Requests that
// are under way may still be answered on the old connections.
func (st *store) reconnect() {
	st.client.SetEndpoints()
	st.client.SetEndpoints(st.servers...)
}
