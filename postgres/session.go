package postgres

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/interlock-go/lock/driver"
)

// session is one of the Locker's connections, with its locks. Whoever has its turn reads the
// next answer. Others wait for the turn, or send their calls behind (session_pipeline.go).
//
// An advisory lock ends with its session. The server ends a session that has been silent for the
// TTL (idle_session_timeout), and the Locker pings it, which makes the session a lease. It is not
// a connection of the application's pool: a driver closes the connection of a cancelled
// statement, which would free all its locks.
type session struct {
	poolEntry
	st          *store
	ttl         time.Duration
	caps        capabilities
	pooled      bool   // a pooler is in between
	server      string // see serverID
	pid         string // of the server's process
	maxQuota    int    // the largest quota that it keeps for longer than quotaMaxAge
	database    string // the database's oid
	timeline    string // of the WAL, in hexadecimal
	mark        string // the server's session is recognized by it: see markSetting
	livenessKey int64  // others see by it that the session exists: it holds the advisory lock of these two 31-bit numbers
	pg          *pgconn.PgConn
	conn        *conn
	front       *pgproto3.Frontend // replaces pg once the session is configured

	turn       chan struct{} // a semaphore: one reader at a time
	pipeline   pipeline
	prepared   map[string]bool // under turn: statements that the server has prepared
	x          *exchange       // under turn: the one whose answer comes next
	out        *exchange       // the one that is being written, or was sent last; x unless calls are pipelined
	skip       int             // under turn: how many answers to probeIfOverdue are still to come
	done       chan struct{}   // closed when the session ends
	terminated chan struct{}   // closed when the server has freed all its locks

	mu           sync.Mutex
	confirmed    driver.Instant        // when the last answered statement was sent
	pinged       driver.Instant        // when the last answered ping was sent
	queued       bool                  // a waiter has the turn, and may have locks that are not in locks
	busy         bool                  // a statement is under way
	ticks        int                   // ticks of keepAliveLoop since it was sent, less those that it may take
	allowedTicks int                   // the ticks that the next statement may take
	alone        bool                  // the session has no locks but those of the statements under way, so both may be given up
	retired      bool                  // it takes no new locks, since it was silent for too long
	abandoned    bool                  // it is left to expire
	quota        int                   // how many locks it may take before it checks the server's lock table again
	quotaChecked driver.Instant        // when it last checked that
	locks        map[int64]*claimState // the locks that it has or has asked for, by number: the server would grant them again. Readers of one lock are a chain
	lockCount    int                   // the number of claims in locks, without places
	changing     int                   // how many of those the statements under way take or free
	cause        error                 // why it ended; nil while it lives
	locksFreed   bool                  // the server has freed all its locks
	ended        driver.Instant
}

func (s *session) err() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.cause
}

// age returns how long ago the session was confirmed.
func (s *session) age() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	return driver.Now().Sub(s.confirmed)
}

// isUsable reports whether the session may take new locks.
func (s *session) isUsable() bool { return !s.isRetired() && s.age() < s.ttl*2/3 }

func (s *session) isRetired() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.cause != nil || s.retired
}

// stop ends the session, once: it closes the connection, and reports the locks as lost.
// locksFreed is set if the server has already freed the locks.
func (s *session) stop(cause error, locksFreed bool) {
	s.mu.Lock()
	if s.cause != nil {
		s.mu.Unlock()
		return
	}
	s.cause, s.ended = cause, driver.Now()
	s.locksFreed = locksFreed || len(s.locks) == 0 && !s.queued
	locks := s.locks
	s.locks = nil
	var lost, abandoned []*claimState
	for _, cs := range locks {
		for ; cs != nil; cs = cs.nextReader {
			if locksFreed {
				cs.releasing = false // the server freed it, not the release
			}
			if cs.abandoned {
				abandoned = append(abandoned, cs)
			} else if cs.held {
				lost = append(lost, cs)
			}
		}
	}
	locksFreed = s.locksFreed
	s.mu.Unlock()
	close(s.done)
	for _, cs := range lost { // before the connection is closed, so that nobody else has the locks yet
		cs.lost(fmt.Errorf("%w: %w", driver.ErrSessionEnded, cause))
	}
	_ = s.conn.Close()
	s.st.pool.remove(s)
	for _, cs := range abandoned {
		cs.detach()
	}
	if locksFreed {
		close(s.terminated)
	} else {
		s.st.bg.Go(func() { s.terminateBackend(array(slices.Collect(maps.Keys(locks))...)) })
	}
}

// failClaims answers claims whose session has ended.
func (s *session) failClaims(ctx context.Context, claims []*driver.Claim) {
	limit := time.NewTimer(terminateWait)
	defer limit.Stop()
	select {
	case <-s.terminated:
	case <-ctx.Done():
	case <-limit.C:
	}
	for _, c := range claims {
		cs := c.Data.(*claimState)
		s.mu.Lock()
		locksFreed, lost := s.locksFreed, cs.held && !cs.releasing
		s.mu.Unlock()
		switch {
		case !locksFreed:
			c.Answer = driver.Answer{Err: fmt.Errorf("%w: %w", driver.ErrUnavailable, s.cause)}
			continue
		case c.Op == driver.Take:
			c.Answer = driver.Answer{State: driver.Gone, Err: fmt.Errorf("%w: %w", driver.ErrUnavailable, s.cause)}
			c.Data = nil
		case lost:
			c.Answer = driver.Answer{State: driver.Gone, Err: fmt.Errorf("%w: %w", driver.ErrSessionEnded, s.cause)}
		default: // as far as is known, the claim had the lock until then
			c.Answer = driver.Answer{State: driver.Gone}
		}
		cs.detach()
	}
}

// end ends a session without locks, and tells the server if it can.
func (s *session) end(cause error) {
	select {
	case s.turn <- struct{}{}:
		if s.err() == nil {
			s.front.Send(&pgproto3.Terminate{})
			_ = s.front.Flush()
		}
		s.leave()
	default:
	}
	s.stop(cause, false)
}

// hasLocks reports whether the session has a lock that its claim has not given up.
func (s *session) hasLocks() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, cs := range s.locks {
		for ; cs != nil; cs = cs.nextReader {
			if cs.held && !cs.abandoned && !cs.place {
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

// updateAlone follows a change of the statements under way. s.mu is held.
func (s *session) updateAlone() { s.alone = s.lockCount <= s.changing }

// addLock records that the session has a lock or has asked for it. s.mu is held.
func (s *session) addLock(cs *claimState) {
	if cs.nextReader = s.locks[cs.key]; cs.nextReader == nil {
		s.quota--
	}
	s.locks[cs.key] = cs
	if !cs.place {
		s.lockCount++
	}
}

// removeLock records that the session does not have a lock. s.mu is held.
func (s *session) removeLock(cs *claimState) {
	cs.held = false
	first := s.locks[cs.key]
	for at := &first; *at != nil; at = &(*at).nextReader {
		if *at != cs {
			continue
		}
		if !cs.place {
			s.lockCount--
		}
		if *at = cs.nextReader; first != nil {
			s.locks[cs.key] = first
		} else {
			delete(s.locks, cs.key)
			s.quota++
		}
		return
	}
}
