package fencing

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"database/sql"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"strings"
)

// The idle timeout ends one transaction of a stopped holder. It does not cover a backend that waits
// for its client in the middle of a statement: in COPY, with a large result, or in a pipeline. And
// those that wait for a lock would get it in turn, each for a further timeout. So the next holder
// ends all of these, if their token is lower.
//
// Tokens in rows are invisible until they commit, so a transaction shows its token with two
// advisory locks: an exclusive one on a key for the table and resource, and a shared one on that
// key XOR the token. Fencing itself relies only on the row.

// maxShown is how many resources of one transaction get advisory locks. The server's lock table
// has room for 64 locks per connection by default.
const maxShown = 16

// postgresTryRaise is Postgres.Raise that also returns no row if another transaction has the
// key, $3. $4 is the goroutine's key, or NULL.
const postgresTryRaise = `INSERT INTO {table} (resource, token) SELECT $1::bytea, $2::bigint
	WHERE CASE WHEN num_nulls(pg_try_advisory_xact_lock_shared(($3)::bigint # $2::bigint), pg_try_advisory_xact_lock(($4)::bigint)) < 2
		THEN pg_try_advisory_xact_lock(($3)::bigint) END
	ON CONFLICT (resource) DO UPDATE SET token = excluded.token WHERE {table}.token <= excluded.token RETURNING token`

// postgresWaitForOuter begins each wait. A transaction also locks a key for its goroutine, resource
// and token, args[3]. If another keeps that key for args[4] milliseconds, the call is nested.
// If args[5] is 0, an exception gives the key back.
const postgresWaitForOuter = `BEGIN
	PERFORM set_config('lock_timeout', args[4]::text, true);
	PERFORM pg_advisory_xact_lock(args[3]);
	PERFORM set_config('lock_timeout', own, true);
	IF args[5] = 0 THEN RAISE object_in_use; END IF;
EXCEPTION WHEN object_in_use THEN NULL;
WHEN lock_not_available THEN
	RAISE '` + nestedMessage + `';
END;`

const nestedMessage = "interlock: nested fenced transaction"

// postgresLimitWait sets the time after which a waiter runs postgresEndOlder. It is long enough
// for the server to detect a deadlock, and the caller's lock_timeout limits the sum.
const postgresLimitWait = `PERFORM set_config('lock_timeout', greatest(1, ceil(1000 * extract(epoch FROM
	least(current_setting('deadlock_timeout')::interval + '1 s', deadline - clock_timestamp()))))::bigint::text, true);`

// postgresEndOlder ends the backends of lower tokens that wait for their client within a
// statement, wait for a lock, or have done nothing since they waited for a key. A backend's other
// advisory locks read as random tokens, so its token is the one nearest to ours.
const postgresEndOlder = `BEGIN
	PERFORM pg_stat_clear_snapshot();
	PERFORM pg_terminate_backend(pid) FROM (
		SELECT l.pid FROM pg_catalog.pg_locks l JOIN pg_catalog.pg_stat_activity a USING (pid),
			LATERAL (SELECT (l.classid::bigint << 32 | l.objid::bigint) # args[1] AS token) shown
		WHERE l.locktype = 'advisory' AND l.objsubid = 1 AND a.datname = current_database()
			AND (a.wait_event = 'ClientWrite' OR a.wait_event = 'ClientRead' AND a.state = 'active'
				OR a.wait_event_type = 'Lock' OR a.query LIKE '%current_setting(''interlock.fence_wait'')%')
		GROUP BY l.pid HAVING bool_or(token = 0)
			AND (array_agg(token ORDER BY abs(token::numeric - args[2])) FILTER (WHERE token > 0 AND l.mode = 'ShareLock'))[1] < args[2]
	) stale;
EXCEPTION WHEN insufficient_privilege THEN
	NULL; -- it belongs to another role, and can only be waited for
END;`

// postgresWait waits for the key. A DO block takes no arguments, so the key and the token are
// in a setting.
const postgresWait = `DO $$ DECLARE
	args bigint[] := current_setting('interlock.fence_wait');
	own text := current_setting('lock_timeout');
	deadline timestamptz := clock_timestamp() + nullif(own::interval, '0');
BEGIN ` + postgresWaitForOuter + ` LOOP
	BEGIN ` + postgresLimitWait + `
		PERFORM pg_advisory_xact_lock(args[1]);
		PERFORM set_config('lock_timeout', own, true);
		RETURN;
	EXCEPTION WHEN lock_not_available THEN
		IF clock_timestamp() >= deadline THEN RAISE; END IF;
	END; ` + postgresEndOlder + `
END LOOP; END $$`

// postgresRow is a token's row with its advisory keys.
type postgresRow struct {
	table        string
	resource     []byte
	token        int64
	shown        int64 // the token, or 0 if the transaction neither ends others nor may be ended
	key          int64
	goroutineKey int64
	transferable bool // the transaction does not keep goroutineKey
}

// processID tells this process's goroutines from those of others.
var processID = rand.Text()

func newPostgresRow(table, resource string, token int64, show bool) postgresRow {
	r := postgresRow{table: table, resource: []byte(resource), token: token, key: advisoryKey("interlock fence " + table + " " + resource)}
	// The sign bit keeps postgresWait from taking this key for a token.
	r.goroutineKey = r.key ^ (advisoryKey(fmt.Sprintln(processID, goroutineID(), token)) | math.MinInt64)
	if show {
		r.shown = token
	}
	return r
}

func advisoryKey(text string) int64 {
	sum := sha256.Sum256([]byte(text))
	return int64(binary.BigEndian.Uint64(sum[:]))
}

// raiseShown is Statements.raise for Postgres with the advisory locks.
func (r postgresRow) raiseShown(ctx context.Context, tx Conn) (highest int64, err error) {
	goroutineKey := sql.NullInt64{Int64: r.goroutineKey, Valid: !r.transferable}
	err = tx.Scan(ctx, &highest, strings.ReplaceAll(postgresTryRaise, "{table}", r.table), r.resource, r.token, r.key, goroutineKey)
	if !errors.Is(err, sql.ErrNoRows) {
		return highest, err
	}
	return r.waitAndRaise(ctx, tx)
}

func (r postgresRow) waitAndRaise(ctx context.Context, tx Conn) (int64, error) {
	if err := r.wait(ctx, tx, postgresWait); err != nil {
		return 0, err
	}
	return Postgres.For(r.table).raise(ctx, tx, r.resource, r.token)
}

// wait runs postgresWait or postgresWaitShared.
func (r postgresRow) wait(ctx context.Context, tx Conn, block string) error {
	keep := 1
	if r.transferable {
		keep = 0
	}
	args := fmt.Sprintf("{%d,%d,%d,%d,%d}", r.key, r.shown, r.goroutineKey, nestedTimeout.Milliseconds(), keep)
	if err := tx.Exec(ctx, "SELECT set_config('interlock.fence_wait', $1, true)", args); err != nil {
		return err
	}
	err := tx.Exec(ctx, block)
	if err != nil && strings.Contains(err.Error(), nestedMessage) {
		return errNested
	}
	return err
}
