package zkclient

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

// serve offers sc to callers until it breaks or is replaced, and returns the replacement, if any. It
// looks for one while an answer is later than replyTimeout, or the server's name no longer resolves to
// its address.
func (s *Session) serve(sc *serverConn, replyTimeout time.Duration) *serverConn {
	s.set(func() {
		s.conn = sc
		s.lastErr = nil
	})
	s.client.ensemble.checkReachable()
	defer func() {
		s.set(func() {
			s.conn = nil
			s.lastErr = ErrBroken
		})
		sc.fail(ErrBroken)
	}()
	look := time.NewTicker(max(replyTimeout/4, 10*time.Millisecond))
	defer look.Stop()
	delay := backoff.Exponential{Min: 2 * minReconnectDelay, Max: RequestTimeout}
	moveAt := driver.Now()
	for other, failures := sc.server, 0; ; {
		select {
		case <-sc.ctx.Done():
			return nil
		case <-look.C:
		}
		s.client.ensemble.checkReachable()
		replyTimeout = max(replyTimeout, s.replyTimeout(0))
		servers := s.client.Endpoints()
		oldest := sc.oldest()
		late := func(d time.Duration) bool {
			return !oldest.IsZero() && sc.oldest() == oldest && oldest.Add(d).Reached(driver.Now())
		}
		moved := dialer.Moved(sc.conn)
		switch {
		case late(max(s.timeout, RequestTimeout)):
			return nil
		case late(replyTimeout), moved && moveAt.Reached(driver.Now()):
		case moved:
			continue
		default:
			failures = 0
			continue
		}
		// Reconnecting to the same server loses the requests under way, and helps only if
		// the connection is dead without an error. So wait longer.
		other = other.nextIn(servers)
		if late(min(s.requested/3, RequestTimeout)) {
			sc.wakeWatchers() // callers must learn that their watches may be dead
		} else if other == sc.server {
			continue
		}
		timeout := max(replyTimeout, s.replyTimeout(failures/len(servers)))
		if conn, err := s.client.redial(sc.ctx, other, timeout); err == nil {
			if !moved && !late(replyTimeout) { // so a long distance alone never replaces a connection
				conn.Close()
				continue
			}
			if next, err := s.handshake(conn, other, timeout); err == nil {
				return next
			}
		}
		failures++
		moveAt = driver.Now().Add(delay.Next())
		s.client.refreshEndpoints(sc.ctx)
	}
}

// stalled returns nil unless the server has owed an answer, and sent nothing, for too long. The
// channel is closed when it sends something.
func (sc *serverConn) stalled() <-chan struct{} {
	oldest := sc.oldest()
	now := driver.Now()
	maxSilence := max(sc.session.replyTimeout(0), minStall)
	if oldest.IsZero() || now.Sub(oldest) < maxSilence {
		return nil
	}
	sc.mu.Lock()
	defer sc.mu.Unlock()
	if now.Sub(sc.lastRead) < maxSilence {
		return nil
	}
	if sc.recovered == nil {
		sc.recovered = make(chan struct{})
	}
	return sc.recovered
}

// recordReadLocked ends a stall.
func (sc *serverConn) recordReadLocked() {
	sc.lastRead = driver.Now()
	if sc.recovered != nil {
		close(sc.recovered)
		sc.recovered = nil
	}
}

// wakeWatchers fires all watchers. Their watches stay at the server until they are dropped.
func (sc *serverConn) wakeWatchers() {
	sc.mu.Lock()
	defer sc.mu.Unlock()
	for _, watchers := range sc.watches {
		for _, w := range watchers {
			w.fire()
		}
	}
}
