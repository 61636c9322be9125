package postgres

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/postgres/internal/pgconnect"
)

// checkProduct refuses servers that speak the protocol but have a different lock manager.
func checkProduct(status func(name string) string) error {
	var product string
	switch {
	case status("crdb_version") != "":
		product = "CockroachDB"
	case strings.Contains(status("server_version"), "-YB-"):
		product = "YugabyteDB"
	default:
		return nil
	}
	return fmt.Errorf("%w: the server is %s, whose advisory locks differ from PostgreSQL's: use another store", driver.ErrUnsupported, product)
}

// With LIMIT 0 the server resolves functions and checks the privileges, but calls none.
const (
	checkLockFunctions = `SELECT pg_advisory_lock(0), pg_advisory_lock_shared(0), pg_try_advisory_lock(0), pg_try_advisory_lock_shared(0),
		pg_advisory_xact_lock(0), pg_advisory_xact_lock_shared(0), pg_try_advisory_xact_lock(0), pg_try_advisory_xact_lock_shared(0),
		pg_try_advisory_xact_lock_shared(0, 0), pg_advisory_unlock(0), pg_advisory_unlock_shared(0), pg_sleep(0), clock_timestamp()
		FROM pg_stat_get_activity(0) LIMIT 0`
	checkTerminate = "SELECT pg_terminate_backend(pid) FROM pg_locks WHERE pid < 0 LIMIT 0"
)

// preflight checks, on the first session, what later statements will need. If only tokens
// cannot work, it lowers the session's capabilities.
func (s *pendingSession) preflight(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 3*requestTimeout)
	defer cancel()
	row, err := pgconnect.QueryRow(ctx, s.pg, checkLockFunctions+"; SELECT pid FROM pg_lock_status() WHERE locktype = 'advisory' AND pid = pg_backend_pid()")
	if err != nil {
		return err
	}
	if len(row) == 0 { // the session holds its liveness key
		return fmt.Errorf("%w: the server accepts pg_advisory_lock, but pg_locks shows no lock", driver.ErrUnsupported)
	}
	if s.caps.fencing == driver.FencingNone {
		return nil
	}
	return s.checkTokens(ctx)
}

// checkTokens disables fencing if the server cannot issue valid tokens.
func (s *pendingSession) checkTokens(ctx context.Context) error {
	check := "SELECT " + emitToken + " LIMIT 0"
	if s.caps.verifyLSN {
		check = "SELECT " + emitVerifiedLSN
	}
	row, err := pgconnect.QueryRow(ctx, s.pg, check)
	if len(row) > 0 {
		_, _, err = parseToken(string(row[0]))
	}
	if isUnusable(err) || isCode(err, walHidden) || errors.Is(err, errBadLSN) {
		s.caps.fencing = driver.FencingNone
		s.caps.noTokens = err
		return nil
	}
	return err
}
