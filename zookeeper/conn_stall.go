package zookeeper

import (
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/backoff"
	"github.com/interlock-go/lock/internal/storekit/dialer"
)

// A stalled connection may recover, and the servers may accept no other. So it stays open until
// a server has resumed the session on a new one, or the session's timeout has passed. Meanwhile
// callers wait before they send, so that those who give up leave no backlog.

// minStall is the shortest silence after which requests are held back.
const minStall = time.Second

// serve offers l to callers until it breaks or is replaced, and returns the replacement, if any. It
// looks for one while an answer is later than limit, or the server's name no longer resolves to
// its address.
func (c *client) serve(l *serverConn, limit time.Duration) *serverConn {
	c.set(func() { c.conn, c.lastErr = l, nil })
	c.st.ensemble.checkReachable()
	defer func() {
		c.set(func() { c.conn, c.lastErr = nil, errBroken })
		l.fail(errBroken)
	}()
	look := time.NewTicker(max(limit/4, 10*time.Millisecond))
	defer look.Stop()
	delay, moveAt := backoff.Exponential{Min: 2 * minReconnectDelay, Max: requestTimeout}, driver.Now()
	for other, failures := l.server, 0; ; {
		select {
		case <-l.ctx.Done():
			return nil
		case <-look.C:
		}
		c.st.ensemble.checkReachable()
		limit = max(limit, c.replyTimeout(0))
		servers, oldest := c.st.endpoints(), l.oldest()
		late := func(d time.Duration) bool {
			return !oldest.IsZero() && l.oldest() == oldest && oldest.Add(d).Reached(driver.Now())
		}
		moved := dialer.Moved(l.conn)
		switch {
		case late(max(c.timeout, requestTimeout)):
			return nil
		case late(limit), moved && moveAt.Reached(driver.Now()):
		case moved:
			continue
		default:
			failures = 0
			continue
		}
		// Reconnecting to the same server loses the requests under way, and helps only if
		// the connection is dead without an error. So wait longer.
		other = other.nextIn(servers)
		if late(min(c.requested/3, requestTimeout)) {
			l.wakeWatchers() // waiters must learn that their watches may be dead
		} else if other == l.server {
			continue
		}
		timeout := max(limit, c.replyTimeout(failures/len(servers)))
		if conn, err := c.st.dial(l.ctx, other, timeout); err == nil {
			if !moved && !late(limit) { // so a long distance alone never replaces a connection
				conn.Close()
				continue
			}
			if next, err := c.handshake(conn, other, timeout); err == nil {
				return next
			}
		}
		failures++
		moveAt = driver.Now().Add(delay.Next())
		c.st.refreshEndpoints(l.ctx)
	}
}

// stalled returns nil unless the server has owed an answer, and sent nothing, for too long. The
// channel is closed when it sends something.
func (l *serverConn) stalled() <-chan struct{} {
	oldest, now, limit := l.oldest(), driver.Now(), max(l.c.replyTimeout(0), minStall)
	if oldest.IsZero() || now.Sub(oldest) < limit {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if now.Sub(l.lastRead) < limit {
		return nil
	}
	if l.recovered == nil {
		l.recovered = make(chan struct{})
	}
	return l.recovered
}

// recordRead ends a stall. l.mu is held.
func (l *serverConn) recordRead() {
	l.lastRead = driver.Now()
	if l.recovered != nil {
		close(l.recovered)
		l.recovered = nil
	}
}

// wakeWatchers fires all watchers. Their watches stay at the server until they are dropped.
func (l *serverConn) wakeWatchers() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, watchers := range l.watches {
		for _, n := range watchers {
			n.fire()
		}
	}
}
