package postgres

import (
	"strconv"
	"strings"
	"time"

	"github.com/interlock-go/lock/postgres/internal/pgconnect"
)

// statement is an SQL statement that a session prepares under name when it first needs it.
type statement struct {
	name, sql string
}

func (st *statement) isGuarded() bool { return strings.HasSuffix(st.sql, sessionGuard) }

// isSimple reports a statement of a [querier]. It is alone in its exchange, and its rows have all columns.
func (st *statement) isSimple() bool { return st.name == "" }

// idleTimeoutSetting is the setting that makes the server end a silent session. For servers without
// it see session.timeoutSetting.
const idleTimeoutSetting = "idle_session_timeout"

var (
	// opStatements has the statements that unlock, or lock if nobody is in line. They return a
	// row for each number: f, or a value for [parseToken].
	opStatements = [...]lockStatements{
		opUnlock:          newLockStatements("unlock", "pg_advisory_unlock(key)"),
		opUnlockShared:    newLockStatements("unlock_shared", "pg_advisory_unlock_shared(key)"),
		opUnlockAllShared: newLockStatements("unlock_all_shared", unlockAllShared),
		opLeaveShared:     newLockStatements("leave", "key IS NOT NULL"),
		opHandOff:         newLockStatements("pass", handOff),
		opTry:             newLockStatements("try", try),
		opTryShared:       newLockStatements("try_shared", strings.ReplaceAll(try, "_lock(", "_lock_shared(")),
		opTryFenced:       newLockStatements("fence", "CASE WHEN "+try+" THEN "+emitToken+" ELSE 'f' END"),
	}

	exclusiveMode = newLockMode("")
	sharedMode    = newLockMode("_shared")
	takeFenced    = &statement{"il_take_fenced", takeSQL("", emitToken)}

	// setBlockParams passes the parameters of lockMode.block to lockMode.blockQuietly.
	setBlockParams = &statement{"il_block_params", "SELECT left(set_config('interlock.key', $2, true) || " + setLockTimeout("$3", "$4") + ", 0)" + sessionGuard}

	// becomeFirst takes the queue's lock for the session, if the transaction has got it. It then
	// sets the session's timeout, as ping does.
	becomeFirst = &statement{"il_become_first", "SELECT CASE WHEN pg_try_advisory_lock($2::bigint) THEN '" + isFirst + "' || left(set_config($3, $4, false), 0) END" + sessionGuard}

	// confirmIfFresh is ping, if its transaction is younger than freshFor.
	confirmIfFresh = &statement{"il_confirm_if_fresh", "SELECT CASE WHEN clock_timestamp() < now() + interval '" + millis(freshFor) + " ms' THEN '" +
		isConfirmed + "' || left(set_config($2, $3, false), 0) END" + sessionGuard}

	// ping sets after how many milliseconds of silence the server ends the session.
	ping = &statement{"il_ping", "SELECT set_config($2, $3, false)" + sessionGuard}

	// holders returns a row for each session with advisory locks, with four fields: the
	// database, the locks that may be its liveness key, those of the given locks that it has (E, S) or
	// waits for (W), and its application_name.
	holders = &statement{"il_holders", `SELECT concat(database, '|', signs, '|', locks, '|',
			CASE WHEN locks IS NOT NULL AND pid IS NOT NULL THEN (SELECT application_name FROM pg_stat_get_activity(s.pid)) END)
		FROM (SELECT database, pid,
			string_agg((classid::bigint << 31 | objid::bigint)::text, ' ')
				FILTER (WHERE objsubid = 2 AND granted AND mode = 'ExclusiveLock' AND (classid::bigint | objid::bigint) >> 31 = 0) AS signs,
			string_agg(CASE WHEN granted THEN left(mode, 1) ELSE 'W' END || (classid::bigint << 32 | objid::bigint), ' ')
				FILTER (WHERE objsubid = 1 AND (classid::bigint << 32 | objid::bigint) IN (SELECT unnest($1::text::bigint[]))) AS locks
			FROM pg_lock_status() WHERE locktype = 'advisory' AND database = ` + thisDatabase + ` GROUP BY database, pid) s`}

	// holdersAfter is holders as the last statement of a step, which must check the session.
	holdersAfter = &statement{"il_holders_after", strings.Replace(holders.sql, "$1", "$2", 1) + sessionGuard}

	// holdersIfRefused is holders after a batch. It scans the lock table only if a try has failed.
	holdersIfRefused = &statement{"il_holders_if_refused", holders.sql + " WHERE current_setting('interlock.refused', true) = 't'"}

	// lockQuota returns how many locks a session may take before it asks again. All clients
	// share the server's lock table, and their statements fail if it is full. So Lockers
	// use at most half for locks. Labels count only beyond their own quarter, which those of
	// earlier releases can exceed.
	lockQuota = &statement{"il_room", "SELECT least(one / 4 + $1::int, size / 2 - used + least(labels, size / 4))::text FROM " + tableUsage}
)

const (
	passed      = "passed"    // the answer of an unlock if others were in line for the lock
	isFirst     = "first"     // the answer of becomeFirst
	isConfirmed = "confirmed" // the answer of confirmIfFresh
)

const (
	// tableEntries are the entries of the shared lock table. Fast-path and predicate locks are
	// stored elsewhere.
	tableEntries = "pg_lock_status() l WHERE NOT fastpath AND mode <> 'SIReadLock'"
	locksInTable = "(SELECT count(*) FROM " + tableEntries + ")"

	// tableUsage has one row, with the table's entries: for one session, in all, in use, and used by labels.
	tableUsage = `(SELECT current_setting('max_locks_per_transaction')::int AS one,
		current_setting('max_locks_per_transaction')::int * (current_setting('max_connections')::int + current_setting('max_prepared_transactions')::int) AS size,
		count(*) AS used, count(*) FILTER (WHERE l.locktype = 'advisory' AND ` + isLabel + `) AS labels FROM ` + tableEntries + `) u`

	// labelRoom is how many more entries labels may take. They have a quarter of the table, and add
	// nothing to one that is half full.
	labelRoom = "(SELECT least(size / 4 - labels, size / 2 - used) FROM " + tableUsage + ")"
)

// try notes a refusal for holdersIfRefused.
const try = "CASE WHEN CASE WHEN pg_try_advisory_xact_lock(next) THEN pg_try_advisory_lock(key) END THEN true " +
	"ELSE set_config('interlock.refused', 't', true) IS NULL END"

const unlockAllShared = "(WITH RECURSIVE r (had) AS (SELECT true UNION ALL SELECT pg_advisory_unlock_shared(key) FROM r WHERE had) SELECT bool_or(had) FROM r)"

// handOff looks at the queue before it unlocks: afterwards the next holder may have left it.
const handOff = "CASE WHEN pg_try_advisory_xact_lock_shared(next) THEN CASE WHEN pg_advisory_unlock(key) THEN 't' ELSE 'f' END " +
	"WHEN pg_advisory_unlock(key) THEN '" + passed + "' ELSE 'f' END"

// lockOp is an operation on a lock.
type lockOp int

const (
	opUnlock lockOp = iota
	opUnlockShared
	opUnlockAllShared // however often the session has taken it
	opLeaveShared     // only checks the session, for a reader whose count another needs
	opHandOff         // unlocks, and reports whether others were in line
	opTry
	opTryShared
	opTryFenced // tries, with a token
)

// lockStatements has the statements of a lockOp for one lock and for many. The server needs half the
// time for the first.
type lockStatements struct{ one, many *statement }

func newLockStatements(name, do string) lockStatements {
	each := strings.NewReplacer("key", "$2::bigint", "next", "$3::bigint")
	lists := "unnest($2::bigint[]) AS key"
	if strings.Contains(do, "next") {
		lists = "unnest($2::bigint[], $3::bigint[]) AS q (key, next)"
	}
	return lockStatements{
		one:  &statement{"il_" + name, "SELECT " + each.Replace(do) + sessionGuard},
		many: &statement{"il_" + name + "_many", "SELECT " + do + " FROM " + lists + sessionGuard},
	}
}

// lockMode has the statements with which a waiter gets an exclusive or a shared lock.
//
// The server may grant a lock at the very moment of the timeout, and report the timeout only
// when it next checks for interrupts. A session-level lock would then stay behind. So a waiter
// blocks for a transaction-level lock and calls pg_sleep, which checks for interrupts. The
// next statement of the transaction takes the lock for the session.
type lockMode struct {
	block        *statement // takes the number and the two fields of a [timeout]
	blockQuietly *statement // is slower, but catches the timeout, which the server would log as an error
	take         *statement
}

func newLockMode(suffix string) lockMode {
	lock := "pg_advisory_xact_lock" + suffix
	return lockMode{
		block: &statement{"il_block" + suffix, "SELECT CASE WHEN " + setLockTimeout("$3", "$4") + " IS NULL THEN NULL WHEN " + lock + "($2::bigint) IS NOT NULL THEN pg_sleep(0) END" + sessionGuard},
		blockQuietly: &statement{"il_block_quietly" + suffix, `DO $$ BEGIN
			PERFORM ` + lock + `(nullif(current_setting('interlock.key', true), '')::bigint), pg_sleep(0);
			EXCEPTION WHEN lock_not_available THEN NULL; END $$`},
		take: &statement{"il_take" + suffix, takeSQL(suffix, "'t'")},
	}
}

// takeSQL returns a statement that takes the lock $2 after the lock delay, and frees the
// queue's lock $3. $4 and $5 are the arguments of sleepLockDelay. On a shared session ($6) it
// gives up instead of sleeping.
func takeSQL(suffix, answer string) string {
	return `SELECT CASE WHEN NOT pg_try_advisory_xact_lock` + suffix + `($2::bigint) THEN 'f'
		WHEN CASE WHEN $6::bool THEN ` + anyEnded("$4") + ` ELSE ` + sleepLockDelay("$4", "$5") + ` IS NULL END THEN 'f'
		WHEN pg_advisory_lock` + suffix + `($2::bigint)::text || pg_advisory_unlock($3::bigint) IS NOT NULL THEN ` + answer + ` END` + sessionGuard
}

// setLockTimeout returns an expression that applies a [timeout], given in milliseconds.
func setLockTimeout(limit, align string) string {
	return "set_config('lock_timeout', (" + limit + "::bigint - (date_part('epoch', clock_timestamp()) * 1000)::bigint % greatest(" + align + "::bigint, 1))::text, true)"
}

// sleepLockDelay returns an expression that sleeps for the lock delay if the session of one
// of the liveness keys has ended, and else for rest milliseconds.
func sleepLockDelay(signs, rest string) string {
	return "pg_sleep(CASE WHEN " + anyEnded(signs) + " THEN " + millis(lockDelay) + " ELSE " + rest + "::int END / 1000::float8)"
}

func anyEnded(signs string) string {
	return "EXISTS (SELECT FROM unnest(" + signs + "::bigint[]) AS sign WHERE pg_try_advisory_xact_lock_shared((sign >> 31)::int, (sign & 2147483647)::int))"
}

const thisDatabase = pgconnect.ThisDatabase

func matchesKey(number string) string {
	return `l.objsubid = 1 AND l.classid::bigint = (` + number + `::bigint >> 32) & 4294967295 AND l.objid::bigint = ` + number + `::bigint & 4294967295`
}

func millis(d time.Duration) string { return strconv.FormatInt(d.Milliseconds(), 10) }

// array returns an SQL array literal.
func array(numbers ...int64) string {
	text := []byte{'{'}
	for i, n := range numbers {
		if i > 0 {
			text = append(text, ',')
		}
		text = strconv.AppendInt(text, n, 10)
	}
	return string(append(text, '}'))
}
