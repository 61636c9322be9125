package pgsession

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strconv"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/postgres/internal/pgconnect"
)

// backendID identifies a server process: by its id, which may be reused, and its start time.
const backendID = "pid || ' ' || extract(epoch FROM backend_start)"

const (
	// resetTimeout is how long a pooler and the server may take to free the locks of a
	// client that has disconnected.
	resetTimeout = 3 * time.Second

	// A probe's lock may also be freed by chance: a pooler closes old server connections, and other
	// clients reset theirs. So probes are repeated until their scores add up to requiredScore.
	requiredScore  = 8
	resetScore     = 4 // the server connection was reset, which is the stronger evidence
	exitScore      = 1 // the server connection was closed
	affinityChecks = 4 // how often a probe checks, while connected, that its backend holds the lock
)

// configurePooled configures a session behind a pooler. Unless the pooler is already verified, it
// first checks that a lock is freed when its connection closes, and not earlier. That is so only if
// the pooler keeps a session for each client. The check closes s, and a new session is returned.
func (c *Client) configurePooled(ctx context.Context, s *pending) (*pending, error) {
	score := 0
	for score < requiredScore && !c.poolerVerified.Load() {
		next, reset, err := c.probePooler(ctx, s)
		_ = s.conn.Close()
		if err != nil {
			return nil, err
		}
		s = next
		if !s.Server.Pooled { // Pgpool-II sometimes reports the real process id; dial has then configured s
			return s, nil
		}
		if reset {
			score += resetScore
		} else {
			score += exitScore
		}
	}
	ctx, cancel := context.WithTimeout(ctx, pgconnect.RequestTimeout)
	defer cancel()
	err := s.configure(ctx)
	if err != nil {
		_ = s.conn.Close()
		c.poolerVerified.Store(false)
		return s, err
	}
	if score >= requiredScore {
		c.poolerVerified.Store(true)
	}
	return s, nil
}

// probePooler takes a random lock on s, closes s, and returns a new session once the lock is freed.
// It returns errPooler if a statement of s reaches a backend that does not hold the lock, or if the
// lock outlives s. reset reports whether the backend still exists, so that the pooler has reset it.
func (c *Client) probePooler(ctx context.Context, s *pending) (next *pending, reset bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, resetTimeout+2*pgconnect.RequestTimeout)
	defer cancel()
	key := strconv.FormatInt(rand.Int64(), 10)
	locked := fmt.Sprintf(`FROM pg_locks WHERE locktype = 'advisory' AND objsubid = 1
		AND classid::bigint = (%s::bigint >> 32) & 4294967295 AND objid::bigint = %[1]s::bigint & 4294967295`, key)
	row, err := pgconnect.QueryRow(ctx, s.pg, "SELECT "+backendID+", pg_advisory_lock("+key+") FROM pg_stat_activity WHERE pid = pg_backend_pid()")
	if err != nil {
		return nil, false, err
	}
	if len(row) != 2 {
		return nil, false, errPooler
	}
	backend := string(row[0])
	for range affinityChecks {
		row, err := pgconnect.QueryRow(ctx, s.pg, "SELECT count(*) "+locked+" AND pid = pg_backend_pid()")
		if err != nil {
			return nil, false, err
		}
		if len(row) != 1 || string(row[0]) != "1" {
			return nil, false, errPooler
		}
	}
	if err := s.pg.Close(ctx); err != nil {
		return nil, false, err
	}
	next, err = c.dial(ctx, s.TTL, s.Addr)
	if err != nil {
		return nil, false, err
	}
	err = next.awaitProbeFreed(ctx, key, locked)
	if err == nil {
		row, err = pgconnect.QueryRow(ctx, next.pg, "SELECT count(*) FROM pg_stat_activity WHERE "+backendID+" = '"+backend+"'")
	}
	if err != nil {
		_ = next.conn.Close()
		return nil, false, err
	}
	reset = len(row) == 1 && string(row[0]) != "0"
	return next, reset, nil
}

// awaitProbeFreed polls until the lock key, which the FROM clause locked selects, is freed. It returns
// errPooler after resetTimeout, or if s has inherited the lock, which it then unlocks.
func (s *pending) awaitProbeFreed(ctx context.Context, key, locked string) error {
	began := driver.Now()
	for {
		row, err := pgconnect.QueryRow(ctx, s.pg, "SELECT CASE WHEN pid = pg_backend_pid() THEN pg_advisory_unlock("+key+") END "+locked)
		if err != nil || len(row) == 0 {
			return err
		}
		inherited := row[0] != nil
		if inherited || driver.Now().Sub(began) > resetTimeout {
			return errPooler
		}
		time.Sleep(5 * time.Millisecond)
	}
}
