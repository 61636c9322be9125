package fencing

import (
	"context"
	"crypto/sha256"
	"database/sql"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"
)

// Postgres has no timeout for a backend that waits for its client in the middle of a statement:
// in COPY, with a large result, or in a pipeline. So the next holder ends such a backend, if its
// token is lower. Tokens in rows are invisible until they commit, so a transaction shows its
// token with two advisory locks: an exclusive one on a key for the table and resource, and a
// shared one on that key XOR the token. Fencing itself relies only on the row.

// maxShown is how many resources of one transaction get advisory locks. The server's lock table
// has room for 64 locks per connection by default.
const maxShown = 16

// postgresTryRaise is Postgres.Raise that also returns no row if another transaction has the
// key, $3.
const postgresTryRaise = `INSERT INTO {table} (resource, token) SELECT $1::bytea, $2::bigint
	WHERE CASE WHEN pg_try_advisory_xact_lock_shared($3::bigint # $2::bigint) IS NOT NULL THEN pg_try_advisory_xact_lock($3::bigint) END
	ON CONFLICT (resource) DO UPDATE SET token = excluded.token WHERE {table}.token <= excluded.token RETURNING token`

// postgresWait waits for the key. A DO block takes no arguments, so the key and the token are
// in a setting. Each wait is long enough for the server to detect a deadlock, and the caller's
// lock_timeout limits their sum.
const postgresWait = `DO $$ DECLARE
	args bigint[] := current_setting('interlock.fence_wait');
	own text := current_setting('lock_timeout');
	deadline timestamptz := clock_timestamp() + nullif(own::interval, '0');
BEGIN LOOP
	BEGIN
		PERFORM set_config('lock_timeout', greatest(1, ceil(1000 * extract(epoch FROM
			least(current_setting('deadlock_timeout')::interval + '1 s', deadline - clock_timestamp()))))::bigint::text, true);
		PERFORM pg_advisory_xact_lock(args[1]);
		PERFORM set_config('lock_timeout', own, true);
		RETURN;
	EXCEPTION WHEN lock_not_available THEN
		IF clock_timestamp() >= deadline THEN RAISE; END IF;
	END;
	BEGIN
		PERFORM pg_stat_clear_snapshot();
		PERFORM pg_terminate_backend(pid) FROM (
			SELECT l.pid FROM pg_catalog.pg_locks l JOIN pg_catalog.pg_stat_activity a USING (pid),
				LATERAL (SELECT (l.classid::bigint << 32 | l.objid::bigint) # args[1] AS token) shown
			WHERE l.locktype = 'advisory' AND l.objsubid = 1 AND l.granted AND a.datname = current_database()
				AND (a.wait_event = 'ClientWrite' OR a.wait_event = 'ClientRead' AND a.state = 'active')
			GROUP BY l.pid HAVING bool_or(token = 0) AND bool_or(token > 0 AND token < args[2]) AND NOT bool_or(token = args[2])
		) stale;
	EXCEPTION WHEN insufficient_privilege THEN
		NULL; -- it belongs to another role, and can only be waited for
	END;
END LOOP; END $$`

// raiseShown is Statements.raise for Postgres with the advisory locks.
func raiseShown(ctx context.Context, tx Conn, table string, resource []byte, token int64) (highest int64, err error) {
	sum := sha256.Sum256(append([]byte("interlock fence "+table+" "), resource...))
	key := int64(binary.BigEndian.Uint64(sum[:]))
	err = tx.Scan(ctx, &highest, strings.ReplaceAll(postgresTryRaise, "{table}", table), resource, token, key)
	if !errors.Is(err, sql.ErrNoRows) {
		return highest, err
	}
	if err := tx.Exec(ctx, "SELECT set_config('interlock.fence_wait', $1, true)", fmt.Sprintf("{%d,%d}", key, token)); err != nil {
		return 0, err
	}
	if err := tx.Exec(ctx, postgresWait); err != nil {
		return 0, err
	}
	return Postgres.For(table).raise(ctx, tx, resource, token)
}
