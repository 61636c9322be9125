package postgres

import (
	"context"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/backoff"
)

// A release is a pg_advisory_unlock in the session's next batch (session_batch.go). The locks
// of a broken session are released by terminating its backend.

const (
	// passedFor is for how long after a release a lock is assumed to be held, if others
	// were queued for it.
	passedFor = 20 * time.Millisecond
	// lingerFor is how long after such a release Close keeps the sessions. The next holder
	// would take their end for a broken connection, and observe the lock delay.
	lingerFor = 50 * time.Millisecond
	// terminateWait is how long a call waits until the server has freed the locks of a broken
	// session.
	terminateWait = 500 * time.Millisecond
)

// planRelease chooses the statement that unlocks. Only the last reader on a session unlocks
// at the server. s.mu is held.
func (cs *claimState) planRelease() {
	cs.releasing, cs.op = true, opUnlock
	if !cs.shared {
		if cs.waited {
			cs.op, cs.waited = opHandOff, false // only once: it fails if the lock table is full
		}
		return
	}
	cs.op = opUnlockShared
	for other := cs.s.locks[cs.key]; other != nil; other = other.nextReader {
		if other.held && !other.releasing {
			cs.op = opLeaveShared
		}
	}
}

func (ws *waiters) recordPassed(key int64) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	ws.passedKey, ws.passed = key, driver.Now()
}

func (ws *waiters) linger() {
	ws.mu.Lock()
	passed := ws.passed
	ws.mu.Unlock()
	if isRecent(passed, lingerFor) {
		time.Sleep(lingerFor - driver.Now().Sub(passed))
	}
}

// terminateBackend makes the server end the process of a broken session, whose locks could otherwise
// outlive it. keys is the SQL array of those locks.
func (s *session) terminateBackend(keys string) {
	defer close(s.terminated)
	retry := backoff.Exponential{Min: 10 * time.Millisecond, Max: time.Second}
	for !s.ended.Add(s.ttl + time.Second).Reached(driver.Now()) {
		if n, err := s.st.requestTermination(s, keys); err == nil && n == "0" {
			break
		}
		select {
		case <-time.After(retry.Next()):
		case <-s.st.life.Done():
			return
		}
	}
	s.mu.Lock()
	s.locksFreed = true
	s.mu.Unlock()
}

// requestTermination ends the server's process of a session, and returns "0" once its locks are free. If no
// other session is ready it asks on a connection of its own, since a session may be refused.
func (st *store) requestTermination(dead *session, keys string) (n string, err error) {
	ctx, cancel := context.WithTimeout(st.life, requestTimeout)
	defer cancel()
	livenessKey := strconv.FormatInt(dead.livenessKey, 10)
	if s := st.pool.ready(dead.ttl); s != nil {
		defer st.pool.leave(s)
		return s.value(ctx, terminateByKey, livenessKey, dead.pid, keys)
	}
	err = st.withConn(ctx, func(c *pgconn.PgConn) error {
		rows, err := query(ctx, c, terminateByKey.sql, livenessKey, dead.pid, keys)
		if err == nil {
			n = rows[0][0]
		}
		return err
	})
	return n, err
}
