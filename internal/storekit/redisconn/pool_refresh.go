package redisconn

import (
	"time"

	"github.com/interlock-go/lock/internal/storekit/dialer"
)

const (
	// maxAge is how often a Pool replaces its connections, to follow a host name that moves, or
	// a load balancer that has changed its server.
	maxAge = dialer.LookupInterval
	// slowConnect is the time to connect above which an unused Pool keeps one connection for
	// good: the next call might time out before it had another.
	slowConnect = time.Second
	// recheckAfter is the longest time between two refreshes.
	recheckAfter = time.Second
)

// startRefresh ends the rest of an unused Pool.
func (p *Pool) startRefresh() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.timer == nil && !p.closed {
		p.timer, p.woken = time.AfterFunc(min(p.maxAge, maxAge), p.refresh), time.Now()
	}
}

// refresh replaces all connections by a new one if that is due, or closes them if the Pool is unused.
func (p *Pool) refresh() {
	next, state := min(p.maxAge, recheckAfter), p.conns.State()
	p.mu.Lock()
	unused := min(time.Since(state.Returned), time.Since(p.woken)) >= p.maxIdleTime
	p.mu.Unlock()
	unused = unused && !p.slow.Load() && state.Open+state.Connecting == state.Idle
	if unused {
		p.conns.CloseIdle(0, func(*conn) bool { return true })
	} else if p.isDue(state.Last.Ended) && p.conns.Replace() {
		p.replaced = time.Now()
	} else if left := p.maxAge - time.Since(p.replaced); left > 0 {
		next = min(next, left)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if state = p.conns.State(); p.closed || unused && state.Open+state.Connecting == 0 {
		p.timer = nil
	} else {
		p.timer.Reset(next)
	}
}

// isDue reports whether refresh replaces the connections. A Cluster may have many nodes, and they
// redirect what is not theirs, so there it takes a reason.
func (p *Pool) isDue(attempted time.Time) bool {
	switch {
	case p.conns.Any(func(c *conn) bool { return dialer.Moved(c.raw) }):
		return true // after a slow lookup, even the last replacement is at the old address
	case p.seeds == nil:
		return time.Since(p.replaced) >= p.maxAge
	}
	return p.Refusal() != nil && time.Since(attempted) >= maxAge ||
		p.conns.Any(func(c *conn) bool { return time.Since(c.opened) >= p.maxAge })
}
