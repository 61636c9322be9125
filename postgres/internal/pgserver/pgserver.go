// Package pgserver finds out what a connection leads to: which server, whether that is a primary, and
// which proxy is in between.
package pgserver

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/storekit/errclass"
	"github.com/interlock-go/lock/postgres/internal/pgconnect"
	"github.com/interlock-go/lock/postgres/internal/pgerr"
)

const (
	// IDSQL is an expression that differs between servers, even if one is a copy of the other.
	IDSQL = "extract(epoch FROM pg_postmaster_start_time())::text"

	// DurableWALSQL is true if a commit survives a crash. Neon runs without fsync: its
	// synchronous standby, walproposer, confirms what a quorum of safekeepers has on disk.
	DurableWALSQL = "(current_setting('fsync') = 'on' OR current_setting('synchronous_standby_names', true) = 'walproposer')"

	// LockTableSQL selects the entries l of the shared lock table. Fast-path and predicate locks are
	// stored elsewhere.
	LockTableSQL = "pg_lock_status() l WHERE NOT fastpath AND mode <> 'SIReadLock'"

	timelineSQL = "left(pg_walfile_name(pg_current_wal_lsn()), 8)"
)

// Info describes the primary and the backend that a connection leads to.
type Info struct {
	ID         string // the value of IDSQL
	Version    string // server_version_num
	Database   string // its oid
	PID        string // of the backend
	Pooled     bool   // a pooler is in between
	Aurora     bool   // it is Amazon Aurora
	MaxLocks   int    // max_locks_per_transaction
	DurableWAL bool   // the value of DurableWALSQL
	Timeline   string // of the WAL, in hexadecimal
	WALErr     error  // why the user cannot read Timeline
}

// Identify asks the server about itself. It returns [pgerr.ErrStandby] for a standby, and refuses
// other products that speak the protocol.
func Identify(ctx context.Context, pg *pgconn.PgConn) (Info, error) {
	if err := checkProduct(pg.ParameterStatus); err != nil {
		return Info{}, err
	}
	const question = "SELECT pg_is_in_recovery(), " + DurableWALSQL + ", pg_backend_pid(), CASE WHEN pg_is_in_recovery() THEN '' ELSE %s END, " +
		pgconnect.ThisDatabase + ", " + IDSQL + ", current_setting('max_locks_per_transaction'), to_regprocedure('aurora_version()') IS NOT NULL, " +
		"current_setting('server_version_num')"
	var info Info
	row, err := pgconnect.QueryRow(ctx, pg, fmt.Sprintf(question, timelineSQL))
	if pgerr.HasCode(err, pgerr.WALHidden) || errclass.UnusableInPostgres(err) {
		info.WALErr = err
		row, err = pgconnect.QueryRow(ctx, pg, fmt.Sprintf(question, "''"))
	}
	switch {
	case err != nil:
		return Info{}, err
	case len(row) != 9:
		return Info{}, fmt.Errorf("unexpected reply: got %d columns, want 9", len(row))
	case string(row[0]) == "t":
		return Info{}, pgerr.ErrStandby
	}
	info.DurableWAL = string(row[1]) == "t"
	info.PID = string(row[2])
	info.Timeline = string(row[3])
	info.Database = string(row[4])
	info.ID = string(row[5])
	info.MaxLocks, _ = strconv.Atoi(string(row[6]))
	info.Aurora = string(row[7]) == "t"
	info.Version = string(row[8])
	info.Pooled = info.PID != strconv.FormatUint(uint64(pg.PID()), 10) // a pooler does not tell the real process id
	return info, nil
}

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

// PrimaryID returns the value of IDSQL, or pgerr.ErrStandby. A server also counts as a standby unless it meets
// writable, a condition as in [pgconnect.Candidate].
func PrimaryID(ctx context.Context, c *pgconn.PgConn, writable string) (string, error) {
	row, err := pgconnect.QueryRow(ctx, c, "SELECT "+IDSQL+" WHERE NOT pg_is_in_recovery()"+writable)
	switch {
	case err != nil:
		return "", err
	case len(row) == 0:
		return "", pgerr.ErrStandby
	}
	return string(row[0]), nil
}
