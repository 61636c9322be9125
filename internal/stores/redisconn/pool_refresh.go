package redisconn

import (
	"time"

	"github.com/interlock-go/lock/internal/storekit/connpool"
	"github.com/interlock-go/lock/internal/storekit/dialer"
)

const (
	// maxAge is how often a Pool makes a new connection, to follow a host name that moves, or a
	// load balancer that has changed its server. It replaces the others unless they are as good.
	maxAge = dialer.LookupInterval
	// slowConnect is the time to connect above which an unused Pool keeps one connection for
	// good: the next call might time out before it had another.
	slowConnect = time.Second
	// recheckAfter is the longest time between two refreshes.
	recheckAfter = time.Second
	// spareFor is how long unused connections are kept, except for the last.
	spareFor = 5 * time.Second
)

// startRefresh ends the rest of an unused Pool.
func (p *Pool) startRefresh() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.timer == nil && !p.closed {
		p.timer = time.AfterFunc(min(p.maxAge, recheckAfter), p.refresh)
		p.woken = time.Now()
		p.replaced = p.woken
	}
}

// refresh replaces all connections by a new one if that is due, or closes them if the Pool is unused.
func (p *Pool) refresh() {
	// A server that is full of our idle connections would never accept their replacement.
	p.conns.CloseIdle(1, func(c *conn) bool { return time.Since(c.used) >= spareFor })
	next := min(p.maxAge, recheckAfter)
	state := p.conns.State()
	p.mu.Lock()
	unused := min(time.Since(state.Returned), time.Since(p.woken)) >= p.maxIdleTime
	p.mu.Unlock()
	unused = unused && !p.slow.Load() && state.Open+state.Connecting == state.Idle
	if unused {
		p.conns.CloseIdle(0, func(*conn) bool { return true })
	} else if p.isDue(state) && p.conns.Replace() {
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

// isAsGood is the AsGood of the connpool.Pool. The server has just passed the checks of a login.
func (p *Pool) isAsGood(old, newer *conn) bool {
	sameServer := old.runID != "" && old.runID == newer.runID
	livesOn := time.Since(old.opened) < p.maxLifetime-p.maxAge // until the next refresh
	return sameServer && livesOn && !dialer.Moved(old.raw)
}

// isDue reports whether refresh replaces the connections. A Cluster may have many nodes, and they
// redirect what is not theirs, so there it takes a reason.
func (p *Pool) isDue(state connpool.State) bool {
	switch {
	case p.conns.Any(func(c *conn) bool { return dialer.Moved(c.raw) }):
		return true // after a slow lookup, even the last replacement is at the old address
	case p.seeds == nil && state.Rests && p.maxLifetime > frozenAfter:
		return false // a slow server would spend its time on our logins
	case p.seeds == nil:
		return time.Since(p.replaced) >= p.maxAge
	}
	return p.Refusal() != nil && time.Since(state.Last.Ended) >= maxAge ||
		p.conns.Any(func(c *conn) bool { return time.Since(c.opened) >= p.maxAge })
}
