package fencing

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"math"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/interlock-go/lock"
)

// Fencing relies only on the token's row. But Postgres grants FOR SHARE ahead of a waiting update,
// so sharers would starve a successor. Advisory locks queue fairly, so a transaction first takes one
// on a key for the table and resource, in the row's mode. Two shared ones show waiters its token (the
// key XOR the token) and its idle timeout. A fourth, for its goroutine, detects nested calls.

// maxShown is how many resources of one transaction get advisory locks. The server's lock table
// has room for 64 locks per connection by default.
const maxShown = 16

// idleClass is the upper half of the advisory lock whose lower half is the idle timeout in seconds.
const idleClass = "1768189029"

// The result of a try is the stored token, or one of these.
const (
	notTried   = ""
	keyBusy    = "busy"
	keyLocked  = "locked"  // but the token is stale, or the snapshot must be checked first
	rowAwaited = "awaited" // see postgresRowWaiter
)

// Each try returns its result, a space, and {state}. See postgresRow.try for the arguments. CASE
// fixes the order; a condition with num_nulls is never true, and is there for its effects.
const (
	// postgresShowGoroutine follows the key, because a waiting backend may outlive a call that timed out.
	postgresShowGoroutine = `WHEN num_nulls(pg_try_advisory_xact_lock(nullif(($4)::bigint, 0))) < 0 THEN NULL`

	postgresShow = `set_config('interlock.fence_wait', $6::text, true),
		pg_try_advisory_xact_lock_shared(CASE WHEN $5::int > 0 THEN ($3)::bigint # $2::bigint END),
		pg_try_advisory_xact_lock_shared(` + idleClass + `::bigint << 32 | nullif($5::int, 0))`

	postgresTryRaise = `WITH interlock_try AS (SELECT state, CASE
		WHEN ({applies}) IS NOT TRUE THEN NULL
		WHEN num_nulls(` + postgresShow + `) < 0 THEN NULL
		WHEN NOT pg_try_advisory_xact_lock(nullif(($3)::bigint, 0)) THEN '` + keyBusy + `' ` + postgresShowGoroutine + `
		ELSE '` + keyLocked + `' END AS result FROM (SELECT {state} AS state OFFSET 0) prepared
), interlock_raised AS (
	INSERT INTO {table} (resource, token) SELECT $1::bytea, $2::bigint FROM interlock_try
	WHERE result = '` + keyLocked + `' AND NOT (` + postgresHasSnapshot + ` AND $6::text::json->>'reads' = 'true')
	ON CONFLICT (resource) DO UPDATE SET token = excluded.token WHERE {table}.token <= excluded.token RETURNING token
) SELECT concat(coalesce((SELECT token::text FROM interlock_raised), result), ' ', state) FROM interlock_try`

	// postgresTryShare locks nothing unless the stored token is ours.
	postgresTryShare = `SELECT concat(CASE WHEN {applies} THEN coalesce((SELECT CASE
	WHEN token <> $2::bigint THEN token::text
	WHEN num_nulls(` + postgresShow + `,
		set_config('interlock.fence_shared', concat(current_setting('interlock.fence_shared', true), ' ', ($3)::bigint), true)) < 0 THEN NULL
	WHEN {waiter} THEN '` + rowAwaited + `'
	WHEN NOT pg_try_advisory_xact_lock_shared(($3)::bigint) THEN '` + keyBusy + `' ` + postgresShowGoroutine + `
	ELSE (SELECT token::text FROM {table} WHERE resource = $1::bytea FOR SHARE)
END FROM {table} WHERE resource = $1::bytea), '0') END, ' ', state) FROM (SELECT {state} AS state OFFSET 0) prepared`
)

// postgresRowWaiter finds a transaction that waits for a row of the table without having queued
// for the key: one of an early release, without an idle timeout, or beyond maxShown.
const postgresRowWaiter = `EXISTS (SELECT FROM pg_catalog.pg_locks w
	WHERE CASE WHEN w.locktype = 'tuple' AND w.relation = to_regclass($6::text::json->>'table') THEN pg_blocking_pids(w.pid) && ARRAY(
		SELECT pid FROM pg_catalog.pg_locks WHERE locktype = 'advisory' AND objsubid = 1 AND granted
			AND (classid::bigint << 32 | objid::bigint) = ($3)::bigint) END)`

// searchInterval is the time between two searches in pg_locks. Reading it copies the
// server's whole lock table, which is too slow for every transaction.
const searchInterval = 250 * time.Millisecond

// lastSearch has the interval of the last search, for each group of keys.
var lastSearch [16]atomic.Int64

func searchIsDue(key int64) bool {
	now := time.Now().UnixNano() / int64(searchInterval)
	return lastSearch[uint64(key)%uint64(len(lastSearch))].Swap(now) != now
}

// postgresRow is a token's row, and how a transaction locks it. DO blocks take no arguments, so
// each try stores it for them in the setting interlock.fence_wait.
type postgresRow struct {
	resource     string
	mayHaveKey   bool
	Table        string        `json:"table"`
	HexResource  string        `json:"resource"`
	Token        int64         `json:"token"`
	Key          int64         `json:"key"`  // 0 if it takes no advisory locks
	Idle         int64         `json:"idle"` // in seconds; 0 if it neither ends others nor may be ended
	GoroutineKey int64         `json:"goroutineKey"`
	Transferable bool          `json:"transferable"` // it does not keep GoroutineKey
	Shared       bool          `json:"shared"`
	Reads        bool          `json:"reads"`  // so an exclusive one must check its snapshot
	Waited       time.Duration `json:"waited"` // for the key
	Ended        []int64       `json:"ended"`  // silentBackend.Since of those that it has tried to end
}

// processID tells this process's goroutines from those of others.
var processID = rand.Text()

func newPostgresRow(mode Mode, table, resource string, token lock.Token, idle int64) *postgresRow {
	return &postgresRow{
		Table: table, resource: resource, HexResource: hex.EncodeToString([]byte(resource)),
		Token: int64(token), Key: advisoryKey("interlock fence " + table + " " + resource), Idle: idle,
		Transferable: mode&Transferable != 0, Shared: mode.Shares(), Reads: mode&RaiseOnly == 0,
	}
}

func advisoryKey(text string) int64 {
	sum := sha256.Sum256([]byte(text))
	return int64(binary.BigEndian.Uint64(sum[:]))
}

// try locks the row unless the key is busy. With a Table, it also runs that one's postgresPrepare.
func (r *postgresRow) try(ctx context.Context, tx Conn, prepare *Table) (result, state string, err error) {
	// The sign bit keeps waiters from taking this key for a token.
	r.GoroutineKey = r.Key ^ (advisoryKey(fmt.Sprintln(processID, goroutineID(), r.Token)) | math.MinInt64)
	setting, err := json.Marshal(r)
	if err != nil {
		return "", "", err
	}
	goroutineKey := r.GoroutineKey
	if r.Transferable || r.Key == 0 {
		goroutineKey = 0
	}
	args := []any{[]byte(r.resource), r.Token, r.Key, goroutineKey, r.Idle, string(setting)}
	query, table, waiter := postgresTryRaise, r.Table, "false"
	if r.Shared {
		query = postgresTryShare
		if !r.mayHaveKey && searchIsDue(r.Key) { // two that share the key would deadlock after rowAwaited
			waiter = postgresRowWaiter
		}
	}
	setUp, applies := "''::text", "true"
	if prepare != nil {
		setUp, applies = postgresPrepareInTry, postgresAsAssumed
		table, args = prepare.Name, append(args, prepare.unqualified())
	}
	for _, part := range [][2]string{{"{waiter}", waiter}, {"{applies}", applies}, {"{state}", setUp}, {"{table}", table}} {
		query = strings.ReplaceAll(query, part[0], part[1])
	}
	var reply string
	err = tx.Scan(ctx, &reply, query, args...)
	result, state, _ = strings.Cut(reply, " ")
	return result, state, err
}

// lock goes on from the result of a try until it has the row. It returns the token, or 0 without a row.
func (r *postgresRow) lock(ctx context.Context, tx Conn, result string, hasSnapshot bool) (highest int64, err error) {
	for err == nil {
		switch result {
		case notTried:
			result, _, err = r.try(ctx, tx, nil)
		case keyBusy:
			result, err = r.wait(ctx, tx)
		case rowAwaited: // queue for the key in the waiter's place, which stops new sharers
			r.Shared, r.Reads = false, false
			result = notTried
		case keyLocked:
			if hasSnapshot && r.Reads {
				err = r.checkSnapshot(ctx, tx)
			}
			if err == nil {
				return Postgres.For(r.Table).raise(ctx, tx, []byte(r.resource), r.Token)
			}
		default:
			return strconv.ParseInt(result, 10, 64)
		}
	}
	return 0, err
}
