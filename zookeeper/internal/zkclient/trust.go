package zkclient

import (
	"cmp"
	"slices"
	"time"

	"github.com/interlock-go/lock/driver"
)

// ConfirmedAt returns the time from which the servers surely keep the session for its timeout.
func (s *Session) ConfirmedAt() driver.Instant {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.trust.from
}

// ConfirmableAt returns what ConfirmedAt would be after a transaction that is sent now. It proves nothing.
func (s *Session) ConfirmableAt() driver.Instant {
	s.mu.Lock()
	defer s.mu.Unlock()
	t := s.trust
	t.heard = slices.Clone(t.heard)
	now := driver.Now()
	t.answered(now, now, true)
	if s.conn != nil {
		t.greeted(s.conn.since)
	}
	return t.from
}

// recordReply records an answer. quorum is set if a quorum of the servers had to agree on it.
func (s *Session) recordReply(sent driver.Instant, sc *serverConn, quorum bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.trust.useConn(sc.since) {
		return
	}
	s.trust.answered(sent, driver.Now(), quorum)
	if quorum {
		s.trust.greeted(sc.since)
	}
}

// trust finds the time of the last request that surely renewed the session. A server
// reports its live sessions to the leader within half a tick, and a follower answers
// reads even if it is cut off. So a transaction proves an earlier request, not itself. It
// also proves the handshake of its own connection, for which the server had to ask the
// leader.
type trust struct {
	from  driver.Instant
	conn  driver.Instant // when the connection of heard began
	lag   time.Duration  // two ticks
	heard []heard        // requests that are not old enough yet, in the order in which they were sent
}

// heard is an answered request.
type heard struct{ sent, answered driver.Instant }

// useConn reports whether answers count on the connection that began at since: only the latest does.
// The server of an earlier one may be cut off, and still answer reads during the next handshake.
func (t *trust) useConn(since driver.Instant) bool {
	if t.conn.IsZero() || since.Sub(t.conn) > 0 {
		t.conn, t.heard = since, nil
	}
	return since == t.conn
}

// greeted records a transaction on a connection that began at since.
func (t *trust) greeted(since driver.Instant) {
	if since.Sub(t.from) > 0 {
		t.from = since
	}
}

// answered records that a request was answered now, and whether a quorum had to
// agree.
func (t *trust) answered(sent, now driver.Instant, quorum bool) {
	if quorum {
		old := 0
		for i, h := range t.heard {
			// Check the answer's time too: after a stall, requests that were sent at
			// different times reach the server together.
			if h.sent.Add(t.lag).Reached(sent) && h.answered.Add(t.lag/2).Reached(sent) {
				old = i + 1
			}
		}
		if old > 0 {
			t.greeted(t.heard[old-1].sent)
			t.heard = append(t.heard[:0], t.heard[old:]...)
		}
	}
	// After a stall many answers arrive at once, and their goroutines record them in any order.
	i, same := slices.BinarySearchFunc(t.heard, sent, func(h heard, sent driver.Instant) int { return cmp.Compare(h.sent.Sub(sent), 0) })
	// One of several requests that are close together is enough.
	if !same && (i == 0 || sent.Sub(t.heard[i-1].sent) > t.lag/16) {
		t.heard = slices.Insert(t.heard, i, heard{sent, now})
	}
}

// MinTimeout returns the shortest session timeout that can be renewed in time: a proof is up to 2.5
// ticks old when it arrives.
func MinTimeout(tick time.Duration) time.Duration { return 6 * tick }

// MaxIdleAge returns how old the last proof of an unused session may be when its use begins. The
// next proof takes two ticks, and a third of the timeout must be left by then.
func MaxIdleAge(timeout time.Duration) time.Duration { return timeout / 3 }
