package postgres

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/interlock-go/lock/driver"
)

const (
	// slack allows for inexact timers at the server, in addition to the drift of its clock.
	slack = 50 * time.Millisecond
	// burial is how long a call waits until the server has freed the locks of a broken
	// session.
	burial = 500 * time.Millisecond
	// tickMost is the longest interval at which keep checks a session; for short TTLs it
	// is a tenth of the TTL. A session with locks is pinged at every other tick: the
	// server may have ended it and freed its locks, and the message about that may be
	// lost. So a holder learns of it within learns ticks.
	tickMost = 300 * time.Millisecond
	learns   = 3
	// maxPingInterval keeps proxies with an idle timeout from dropping a session without locks.
	maxPingInterval = 5 * time.Second
)

func margin(ttl time.Duration) time.Duration { return ttl/100 + slack }

func (s *session) dead() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.why
}

// age returns how long ago the session was confirmed.
func (s *session) age() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	return driver.Now().Sub(s.confirmed)
}

// isUsable reports whether the session may take new locks.
func (s *session) isUsable() bool { return !s.spent() && s.age() < s.ttl*2/3 }

func (s *session) spent() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.why != nil || s.retired
}

// tick returns how often keep checks the session.
func (s *session) tick() time.Duration { return min(s.ttl/10, tickMost) }

// silent reports whether an answer is late. Perhaps only the connection is dead, so new
// locks go to another one. The session's own locks are safe for as long as they are
// trusted. Ticks are counted, not time: on an overloaded machine both the ticks and the
// reading of answers are late. s.mu is held.
func (s *session) silent() bool { return s.busy && s.ticks > 5 }

func (s *session) isSilent() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.silent()
}

// keep confirms the session if nobody else does. It ends the session when that can no
// longer be trusted, or nobody uses it.
func (s *session) keep() {
	tick := time.NewTicker(s.tick())
	defer tick.Stop()
	asking := make(chan struct{}, 1)
	for {
		select {
		case <-s.over:
			return
		case <-tick.C:
		}
		s.mu.Lock()
		s.ticks++
		silent, alone, busy, queued, abandoned := s.silent(), s.alone, s.busy, s.queued, s.abandoned
		s.retired = s.retired || silent
		age, due := driver.Now().Sub(s.confirmed), min(s.ttl/3, maxPingInterval)
		if s.riders > 0 {
			due = s.tick() * 21 / 20
		}
		s.mu.Unlock()
		s.st.pool.expire(s)
		switch {
		case silent && alone:
			s.stop(errSilent, false)
			return
		case age >= s.ttl-margin(s.ttl) && !(alone && (busy || queued)): // a waiter's statement may last
			s.stop(errRanOut, false)
			return
		case abandoned || queued || age < due:
			continue
		}
		select {
		case asking <- struct{}{}:
			s.st.bg.Go(func() {
				defer func() { <-asking }()
				_ = s.confirm(s.st.life)
			})
		default:
		}
	}
}

// stop ends the session, once: it closes the connection, and reports the locks as lost.
// gone is set if the server has already freed the locks.
func (s *session) stop(why error, gone bool) {
	s.mu.Lock()
	if s.why != nil {
		s.mu.Unlock()
		return
	}
	s.why, s.ended = why, driver.Now()
	s.gone = gone || len(s.carried) == 0 && !s.queued
	carried := s.carried
	s.carried = nil
	var lost, left []*hold
	for _, h := range carried {
		for ; h != nil; h = h.beside {
			if gone {
				h.freeing = false // the server freed it, not the release
			}
			if h.left {
				left = append(left, h)
			} else if h.has {
				lost = append(lost, h)
			}
		}
	}
	gone = s.gone
	s.mu.Unlock()
	close(s.over)
	for _, h := range lost { // before the connection is closed, so that nobody else has the locks yet
		h.lost(fmt.Errorf("%w: %w", driver.ErrSessionEnded, why))
	}
	_ = s.wire.Close()
	s.st.pool.remove(s)
	for _, h := range left {
		h.leave()
	}
	if gone {
		close(s.buried)
	} else {
		s.st.bg.Go(s.bury)
	}
}

// bury makes the server end the process of a broken session, whose locks could otherwise
// outlive it.
func (s *session) bury() {
	defer close(s.buried)
	for pause := 10 * time.Millisecond; !s.ended.Add(s.ttl + time.Second).Reached(driver.Now()); pause = min(2*pause, time.Second) {
		if n, err := s.st.endHolder(s); err == nil && n == "0" {
			break
		}
		select {
		case <-time.After(pause):
		case <-s.st.life.Done():
			return
		}
	}
	s.mu.Lock()
	s.gone = true
	s.mu.Unlock()
}

// endHolder ends the server's process of a session, and returns how many there were. If no
// other session is ready it asks on a connection of its own, since a session may be refused.
func (st *store) endHolder(dead *session) (n string, err error) {
	ctx, cancel := context.WithTimeout(st.life, patience)
	defer cancel()
	sign := strconv.FormatInt(dead.sign, 10)
	if s := st.pool.ready(dead.ttl); s != nil {
		defer st.pool.leave(s)
		return s.value(ctx, endHolder, sign)
	}
	err = st.aside(ctx, func(c *pgconn.PgConn) error {
		rows, err := query(ctx, c, endHolder.sql, sign)
		if err == nil {
			n = rows[0][0]
		}
		return err
	})
	return n, err
}

// mourn answers claims whose session has ended.
func (s *session) mourn(ctx context.Context, claims []*driver.Claim) {
	limit := time.NewTimer(burial)
	defer limit.Stop()
	select {
	case <-s.buried:
	case <-ctx.Done():
	case <-limit.C:
	}
	for _, c := range claims {
		h := c.Data.(*hold)
		s.mu.Lock()
		gone, lost := s.gone, h.has && !h.freeing
		s.mu.Unlock()
		switch {
		case !gone:
			c.Answer = driver.Answer{Err: fmt.Errorf("%w: %w", driver.ErrUnavailable, s.why)}
			continue
		case c.Op == driver.Take:
			c.Answer = driver.Answer{State: driver.Gone, Err: fmt.Errorf("%w: %w", driver.ErrUnavailable, s.why)}
			c.Data = nil
		case lost:
			c.Answer = driver.Answer{State: driver.Gone, Err: fmt.Errorf("%w: %w", driver.ErrSessionEnded, s.why)}
		default: // as far as is known, the claim had the lock until then
			c.Answer = driver.Answer{State: driver.Gone}
		}
		h.leave()
	}
}

// end ends a session without locks, and tells the server if it can.
func (s *session) end(why error) {
	select {
	case s.turn <- struct{}{}:
		if s.dead() == nil {
			s.front.Send(&pgproto3.Terminate{})
			_ = s.front.Flush()
		}
		s.leave()
	default:
	}
	s.stop(why, false)
}

// holds reports whether the session has a lock that its claim has not given up.
func (s *session) holds() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, h := range s.carried {
		for ; h != nil; h = h.beside {
			if h.has && !h.left {
				return true
			}
		}
	}
	return false
}

// abandon leaves a session to expire, for Close: work under its locks may still run.
func (s *session) abandon() {
	s.mu.Lock()
	s.abandoned = true
	s.mu.Unlock()
}
