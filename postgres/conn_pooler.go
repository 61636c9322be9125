package postgres

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strconv"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/postgres/internal/pgconnect"
)

var errPooler = fmt.Errorf("%w: advisory locks need a pooler in session mode with a reset query, which sends them all to the primary: set pool_mode=session and server_reset_query, connect directly, or keep locks in a table with postgres+table://", driver.ErrUnsupported)

// markSetting is a setting of the server's session with the Locker's mark. Each statement
// that a lock depends on checks the mark, so on another client's session it does nothing.
const markSetting = "interlock.session"

// sessionGuard is the end of such a statement, whose first parameter is the mark. On another
// client's session the statement returns no rows.
//
// The first condition is always true, and the planner removes it. Pgpool-II chooses a server by a
// statement's functions, and so sends this one where it has sent configure's lock.
const sessionGuard = " WHERE pg_advisory_lock(NULL) IS NULL AND current_setting('" + markSetting + "', true) = $1"

// backendID identifies a server process: by its id, which may be reused, and its start time.
const backendID = "pid || ' ' || extract(epoch FROM backend_start)"

const (
	// resetTimeout is how long a pooler and the server may take to free the locks of a
	// client that has gone.
	resetTimeout = 3 * time.Second

	// A lock may also be gone by chance: a pooler closes old server connections, and
	// other clients reset theirs. So the check is repeated until it has enough proof.
	// That the server connection was reset counts more than that it ended.
	requiredScore  = 8
	resetScore     = 4
	exitScore      = 1
	affinityChecks = 4 // checks while the client is still connected
)

// configurePooled configures a session. Unless that is proven, it first checks that a lock ends
// with the connection that took it, and not earlier. That is so only if the pooler keeps a
// session for each client. The check gives up s, and another session is returned.
func (st *store) configurePooled(ctx context.Context, s *pendingSession) (*pendingSession, error) {
	ctx, cancel := context.WithTimeout(ctx, resetTimeout+2*requestTimeout)
	defer cancel()
	has := 0
	for has < requiredScore && !st.poolerVerified.Load() {
		next, reset, err := st.probePooler(ctx, s)
		_ = s.conn.Close()
		if err != nil {
			return nil, err
		}
		s = next
		if !s.pooled { // Pgpool-II tells the real process id only at times; dialSession has configured it
			return s, nil
		}
		if reset {
			has += resetScore
		} else {
			has += exitScore
		}
	}
	err := s.configure(ctx)
	if err != nil {
		_ = s.conn.Close()
	}
	if err != nil || has >= requiredScore {
		st.poolerVerified.Store(err == nil)
	}
	return s, err
}

// probePooler takes a lock on s, closes s, and returns another session once the lock is
// gone. reset reports whether the server's process still exists, so that the pooler has
// reset it.
func (st *store) probePooler(ctx context.Context, s *pendingSession) (next *pendingSession, reset bool, err error) {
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
	server := string(row[0])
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
	next, err = st.dialSession(ctx, s.ttl, s.addr)
	if err != nil {
		return nil, false, err
	}
	for left := driver.Now(); err == nil; time.Sleep(5 * time.Millisecond) {
		row, err = pgconnect.QueryRow(ctx, next.pg, "SELECT CASE WHEN pid = pg_backend_pid() THEN pg_advisory_unlock("+key+") END "+locked)
		if err == nil && len(row) == 0 {
			break
		}
		if err == nil && (row[0] != nil || driver.Now().Sub(left) > resetTimeout) {
			err = errPooler
		}
	}
	if err == nil {
		row, err = pgconnect.QueryRow(ctx, next.pg, "SELECT count(*) FROM pg_stat_activity WHERE "+backendID+" = '"+server+"'")
	}
	if err != nil {
		_ = next.conn.Close()
		return nil, false, err
	}
	return next, len(row) == 1 && string(row[0]) != "0", nil
}
