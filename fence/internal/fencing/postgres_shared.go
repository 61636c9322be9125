package fencing

import (
	"context"
	"database/sql"
	"errors"
	"strconv"
	"strings"
	"sync/atomic"
	"time"
)

// A Shared transaction locks the row FOR SHARE. That alone keeps out a successor, at every
// isolation level and of every release. But Postgres grants such a lock ahead of a waiting update, so
// overlapping writers would starve a successor. Advisory locks queue fairly, so the transaction
// first takes a shared one on the key for which an Exclusive transaction waits.

// postgresTryShare returns the stored token, or one of the two words below. It locks nothing
// unless that token is $2. $3 is the key, $4 the token to show or 0, and $5 the goroutine's key.
// CASE fixes the order; the condition with num_nulls is never true, and is there for its effects.
const postgresTryShare = `SELECT CASE
	WHEN token <> $2::bigint THEN token::text
	WHEN num_nulls(pg_try_advisory_xact_lock_shared(($3)::bigint # nullif(($4)::bigint, 0)), pg_try_advisory_xact_lock(($5)::bigint),
		set_config('interlock.fence_shared', concat(current_setting('interlock.fence_shared', true), ' ', ($3)::bigint), true)) < 0 THEN NULL
	WHEN {waiter} THEN '` + rowAwaited + `'
	WHEN NOT pg_try_advisory_xact_lock_shared(($3)::bigint) THEN '` + keyBusy + `'
	ELSE coalesce((SELECT token FROM {table} WHERE resource = $1::bytea FOR SHARE), 0)::text
END FROM {table} WHERE resource = $1::bytea`

const (
	keyBusy    = "busy"
	rowAwaited = "awaited"
)

// postgresRowWaiter finds a transaction that waits for a row of table $6 without having queued
// for the key: one of an early release, without an idle timeout, or beyond maxShown.
const postgresRowWaiter = `EXISTS (SELECT FROM pg_catalog.pg_locks w
	WHERE CASE WHEN w.locktype = 'tuple' AND w.relation = to_regclass($6::text) THEN pg_blocking_pids(w.pid) && ARRAY(
		SELECT pid FROM pg_catalog.pg_locks WHERE locktype = 'advisory' AND objsubid = 1 AND granted
			AND (classid::bigint << 32 | objid::bigint) = ($3)::bigint) END)`

// postgresWaitShared waits for a shared lock on the key. postgresWait leaves the queue for a
// moment every few seconds, which lets in those behind it. That has happened if an earlier
// sharer still has the key. The exception then gives the key back, to queue again.
const postgresWaitShared = `DO $$ DECLARE
	args bigint[] := current_setting('interlock.fence_wait');
	own text := current_setting('lock_timeout');
	deadline timestamptz := clock_timestamp() + nullif(own::interval, '0');
	earlier text[];
BEGIN ` + postgresWaitForOuter + ` LOOP
	earlier := ` + postgresSharers + `;
	EXIT WHEN pg_try_advisory_xact_lock_shared(args[1]);
	BEGIN ` + postgresLimitWait + `
		PERFORM pg_advisory_xact_lock_shared(args[1]);
		PERFORM set_config('lock_timeout', own, true);
		EXIT WHEN NOT earlier && ` + postgresSharers + `;
		RAISE object_in_use;
	EXCEPTION WHEN object_in_use THEN
		IF clock_timestamp() >= deadline THEN RAISE lock_not_available USING MESSAGE = 'lock timeout'; END IF;
	WHEN lock_not_available THEN
		IF clock_timestamp() >= deadline THEN RAISE; END IF; ` + postgresEndOlder + `
	END;
	PERFORM pg_sleep(0.1);
END LOOP; END $$`

const postgresSharers = `ARRAY(SELECT virtualtransaction FROM pg_catalog.pg_locks
	WHERE locktype = 'advisory' AND objsubid = 1 AND granted AND (classid::bigint << 32 | objid::bigint) = args[1]
		AND database = (SELECT oid FROM pg_catalog.pg_database WHERE datname = current_database()))`

// rowWaiterInterval is the time between two searches for a waiter. Reading pg_locks copies the
// server's whole lock table, which is too slow for every transaction.
const rowWaiterInterval = 250 * time.Millisecond

// lastSearch has the interval of the last search, for each group of keys.
var lastSearch [16]atomic.Int64

func searchIsDue(key int64) bool {
	now := time.Now().UnixNano() / int64(rowWaiterInterval)
	return lastSearch[uint64(key)%uint64(len(lastSearch))].Swap(now) != now
}

// shareQuery completes a statement that contains postgresTryShare.
func (r postgresRow) shareQuery(statement, table string) (query string, searches bool) {
	waiter := "false"
	searches = searchIsDue(r.key)
	if searches {
		waiter = postgresRowWaiter
	}
	return strings.ReplaceAll(strings.Replace(statement, "{waiter}", waiter, 1), "{table}", table), searches
}

// share locks the row for a Shared transaction and returns its token, or 0 without a row.
func (r postgresRow) share(ctx context.Context, tx Conn) (int64, error) {
	args := []any{r.resource, r.token, r.key, r.shown, r.goroutineKey}
	query, searches := r.shareQuery(postgresTryShare, r.table)
	if searches {
		args = append(args, r.table)
	}
	var reply string
	err := tx.Scan(ctx, &reply, query, args...)
	switch {
	case errors.Is(err, sql.ErrNoRows):
		return 0, nil
	case err != nil:
		return 0, err
	}
	return r.finishShare(ctx, tx, reply)
}

// finishShare acts on the reply of postgresTryShare.
func (r postgresRow) finishShare(ctx context.Context, tx Conn, reply string) (int64, error) {
	switch reply {
	case rowAwaited: // queue for the key in the waiter's place, which stops new sharers
		return r.waitAndRaise(ctx, tx)
	case keyBusy:
		if err := r.wait(ctx, tx, postgresWaitShared); err != nil {
			return 0, err
		}
		return r.shareRow(ctx, tx)
	}
	return strconv.ParseInt(reply, 10, 64)
}

// shareRow is share for a transaction that has the key.
func (r postgresRow) shareRow(ctx context.Context, tx Conn) (highest int64, err error) {
	err = tx.Scan(ctx, &highest, Postgres.For(r.table).Share, r.resource)
	if errors.Is(err, sql.ErrNoRows) {
		return 0, nil
	}
	return highest, err
}
