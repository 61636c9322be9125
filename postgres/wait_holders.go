package postgres

import (
	"context"
	"strconv"
	"strings"
	"time"

	"github.com/interlock-go/lock/postgres/internal/pgconnect"
	"github.com/interlock-go/lock/postgres/internal/pgkeys"
	"github.com/interlock-go/lock/postgres/internal/pgsession"
)

// holdersSQL returns a row for each session with advisory locks. Its five fields are the database,
// the locks that may be the session's liveness key, the keys in $1 that the session holds (E, S)
// or waits for (W), its stamps, and its application_name.
var holdersSQL = `SELECT concat(database, '|', signs, '|', locks, '|', CASE WHEN locks IS NOT NULL THEN stamps END, '|',
			CASE WHEN locks IS NOT NULL AND pid IS NOT NULL THEN (SELECT application_name FROM pg_stat_get_activity(s.pid)) END)
		FROM (SELECT database, pid,
			string_agg((classid::bigint << 31 | objid::bigint)::text, ' ')
				FILTER (WHERE objsubid = 2 AND granted AND mode = 'ExclusiveLock' AND (classid::bigint | objid::bigint) >> 31 = 0) AS signs,
			string_agg((classid::bigint << 32 | objid::bigint)::text, ' ') FILTER (WHERE ` + pgkeys.IsStampSQL + `) AS stamps,
			string_agg(CASE WHEN granted THEN left(mode, 1) ELSE 'W' END || (classid::bigint << 32 | objid::bigint), ' ')
				FILTER (WHERE objsubid = 1 AND (classid::bigint << 32 | objid::bigint) IN (SELECT unnest($1::text::bigint[]))) AS locks
			FROM pg_lock_status() WHERE locktype = 'advisory' AND database = ` + pgconnect.ThisDatabase + ` GROUP BY database, pid) s`

var (
	holders = pgsession.Unguarded("il_holders", holdersSQL)

	// holdersAfter is holders as the last statement of a step, which must check the session.
	holdersAfter = pgsession.Guarded("il_holders_after", strings.Replace(holdersSQL, "$1", "$2", 1))

	// holdersIfRefused is holders after a batch. It scans the lock table only after recordRefusal.
	holdersIfRefused = pgsession.Unguarded("il_holders_if_refused", holdersSQL+" WHERE current_setting('interlock.refused', true) = 't'")
)

// recordRefusal is false, and records for the transaction that a try has failed.
const recordRefusal = "set_config('interlock.refused', 't', true) IS NULL"

// lockTable is a consistent view of some advisory locks at the server.
type lockTable struct {
	locks map[int64]lockState
	alive map[int64]bool // the liveness keys of all sessions of Lockers
}

type lockState struct {
	held, exclusive bool
	awaited         bool          // a session blocks for the lock itself
	livenessKeys    []int64       // of the holders that are Lockers
	ttl             time.Duration // the longest TTL of those holders
	heldFor         time.Duration // of the oldest holder that shows a stamp
}

// granted returns when the lock was granted, or the zero time if that is not known. state is new.
func (state lockState) granted() time.Time {
	if state.heldFor == 0 {
		return time.Time{}
	}
	return time.Now().Add(-state.heldFor)
}

// lookUp reads the state of locks. For this the server scans its whole lock table.
func (s *session) lookUp(ctx context.Context, keys []int64) (lockTable, error) {
	rows, err := s.Rows(ctx, holders, keys)
	if err != nil {
		return lockTable{}, err
	}
	return parseLockTable(rows), nil
}

// parseLockTable parses the rows of [holders].
func parseLockTable(rows []string) lockTable {
	t := lockTable{locks: make(map[int64]lockState), alive: make(map[int64]bool)}
	for _, row := range rows {
		database, row, _ := strings.Cut(row, "|")
		pairs, row, _ := strings.Cut(row, "|")
		locks, row, _ := strings.Cut(row, "|")
		stampList, application, _ := strings.Cut(row, "|")
		var stamps []int64
		for text := range strings.FieldsSeq(stampList) {
			n, _ := strconv.ParseInt(text, 10, 64)
			stamps = append(stamps, n)
		}
		var livenessKeys []int64
		for pair := range strings.FieldsSeq(pairs) {
			if livenessKey, err := strconv.ParseInt(pair, 10, 64); err == nil && isLivenessKey(database, livenessKey) {
				livenessKeys = append(livenessKeys, livenessKey)
				t.alive[livenessKey] = true
			}
		}
		for entry := range strings.FieldsSeq(locks) {
			key, _ := strconv.ParseInt(entry[1:], 10, 64)
			state := t.locks[key]
			if mode := entry[0]; mode == 'W' {
				state.awaited = true
			} else {
				state.held = true
				state.exclusive = state.exclusive || mode == 'E'
				state.livenessKeys = append(state.livenessKeys, livenessKeys...)
				state.ttl = max(state.ttl, pgconnect.TTLOfApplication(application))
				state.heldFor = max(state.heldFor, pgkeys.HeldFor(key, stamps))
			}
			t.locks[key] = state
		}
	}
	return t
}
