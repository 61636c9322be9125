package fencing

import (
	"context"
	"encoding/json"
	"strconv"
	"strings"
	"time"
)

// In these statements, $1 is a list of postgresRow, and $2 is postgresState.Count for the last of them.
const (
	// postgresTryKey takes the advisory locks of args, a postgresRow. It is false if the key is busy.
	postgresTryKey = `(SELECT CASE WHEN key = 0 THEN true
	WHEN num_nulls(pg_try_advisory_xact_lock_shared(CASE WHEN idle > 0 THEN key # token END),
		pg_try_advisory_xact_lock_shared(` + idleClass + `::bigint << 32 | nullif(idle, 0))) < 0 THEN NULL
	WHEN NOT pg_try_advisory_xact_lock(key) THEN false
	WHEN transferable THEN true ELSE pg_try_advisory_xact_lock("goroutineKey") IS NOT NULL END
	FROM jsonb_to_record(args) r (token bigint, key bigint, idle int, "goroutineKey" bigint, transferable bool))`

	// postgresRaiseAll returns the tokens that it has stored. The recursion stops at a busy key, and
	// advances only when the INSERT wants its next row. So keys and rows alternate. A sort would take
	// all keys first, and deadlock with writers that take none.
	postgresRaiseAll = `WITH RECURSIVE interlock_list AS (SELECT $1::text::jsonb AS list, set_config('interlock.fence_count', $2::text, true)
), interlock_keyed (n, taken) AS (
	SELECT 0, NULL::jsonb UNION ALL
	SELECT n + 1, args FROM interlock_keyed, jsonb_array_element((SELECT list FROM interlock_list), n) args WHERE args IS NOT NULL AND {key}
), interlock_raised AS (
	INSERT INTO {table} (resource, token) SELECT decode(taken->>'resource', 'hex'), (taken->>'token')::bigint FROM interlock_keyed WHERE n > 0
	ON CONFLICT (resource) DO UPDATE SET token = excluded.token WHERE {table}.token <= excluded.token RETURNING resource, token
) SELECT concat(string_agg(token::text, ' ' ORDER BY resource)) FROM interlock_raised`

	// These pass the list to postgresCheckAndRaiseAll, and fetch its result. IS NULL keeps the list
	// out of the reply.
	postgresStoreList  = `SELECT set_config('interlock.fence_wait', $1::text, true) IS NULL, set_config('interlock.fence_count', $2::text, true)` + onPrimary
	postgresLoadResult = `SELECT current_setting('interlock.fence_wait')` + onPrimary

	// onPrimary selects one row of the catalog, so that Pgpool-II does not send the query to a standby.
	onPrimary = ` FROM pg_catalog.pg_database WHERE datname = current_database()`
)

// postgresCheckAndRaiseAll is postgresRaiseAll that checks the snapshot before it raises each token.
var postgresCheckAndRaiseAll = `DO $$ DECLARE args jsonb; raised bigint; stored text; BEGIN
FOR args IN SELECT jsonb_array_elements(current_setting('interlock.fence_wait')::jsonb) LOOP
	EXIT WHEN NOT ` + postgresTryKey + `;
	<<verify>> DECLARE ` + strings.ReplaceAll(postgresSnapshotBlock, "RETURN;", "EXIT verify;") + `;
	EXECUTE format('` + Postgres.For("%1$s").Raise + `', args->>'table') INTO raised USING decode(args->>'resource', 'hex'), (args->>'token')::bigint;
	stored := concat_ws(' ', stored, raised);
END LOOP;
PERFORM set_config('interlock.fence_wait', concat(stored), true);
END $$`

func (c checker) batchPostgres(ctx context.Context, rs Resources) (passed bool, err error) {
	rows := c.postgresRows(ctx, rs)
	list, err := json.Marshal(rows)
	if err != nil {
		return false, err
	}
	args := []any{string(list), strconv.Itoa(c.state.after(len(rs) - 1).Count)}
	if c.state.checksSnapshot(rows[0]) {
		return c.checkAndRaiseAll(ctx, rs, args)
	}
	tryKey := postgresTryKey
	if !c.state.mayLockKey() { // a role without the right may not even name the functions
		tryKey = "true"
	}
	var stored string
	err = c.tx.Scan(ctx, &stored, strings.NewReplacer("{key}", tryKey, "{table}", c.tables[0]).Replace(postgresRaiseAll), args...)
	return rs.areStored(stored), err
}

// postgresRows gives advisory keys to the same resources as postgresState.check does.
func (c checker) postgresRows(ctx context.Context, rs Resources) []*postgresRow {
	goroutine := goroutineID()
	rows := make([]*postgresRow, len(rs))
	for i, r := range rs {
		row := newPostgresRow(c.mode, c.tables[0], r.Name, r.Token, c.IdleSeconds(ctx))
		row.setGoroutine(goroutine)
		needsKey := row.Idle > 0 || c.state.checksSnapshot(row)
		if !needsKey || !c.state.after(i).mayLockKey() {
			row.Key = 0
		}
		rows[i] = row
	}
	return rows
}

func (c checker) checkAndRaiseAll(ctx context.Context, rs Resources, args []any) (passed bool, err error) {
	if err := c.tx.Exec(ctx, postgresStoreList, args...); err != nil {
		return false, err
	}
	start := time.Now()
	var stored string
	if err = c.tx.Exec(ctx, postgresCheckAndRaiseAll); err == nil {
		err = c.tx.Scan(ctx, &stored, postgresLoadResult)
	}
	passed = rs.areStored(stored)
	if passed || err != nil { // after a busy key, the single checks still need the pause
		for _, r := range rs {
			updatePause(r.Name, time.Since(start), err)
		}
	}
	return passed, err
}
