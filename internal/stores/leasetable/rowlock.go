package leasetable

import (
	"context"
	"sync"
	"time"
)

// Another transaction may keep a row locked for long, as when an administrator deletes it and does
// not commit. A statement that waited for that row would keep its connection, and its other rows
// locked. So a batch skips locked rows, and a single update waits for a second, and only once.
const (
	postgresLockTimeout = " AND set_config('lock_timeout', '1s', true) <> ''" // always true
	// MySQL ignores this comment. Package mysql sets the variable on its own connections.
	mariaDBLockTimeout = "/*M! SET STATEMENT innodb_lock_wait_timeout = 1 FOR */ "

	// maxLockWait is how long a skipped row counts as a conflict with another Locker's commit.
	maxLockWait = time.Second
	// forgetLocksAfter bounds the memory of lockedRows.
	forgetLocksAfter = time.Minute
)

// lockedRows remembers the rows that were locked, and since when.
type lockedRows struct {
	mu      sync.Mutex
	byKey   map[string]lockedRow
	cleared throttle
}

type lockedRow struct {
	version int64
	since   time.Time
}

func (l *lockedRows) has(u rowUpdate) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	row, ok := l.byKey[u.Key]
	return ok && row.version == u.old
}

func (l *lockedRows) forget(key string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.byKey, key)
}

// note records that u's row has been locked for the given time. It fails u if the row has been
// locked for too long, since the other claims of the call wait for its answer.
func (l *lockedRows) note(ctx context.Context, u rowUpdate, waited time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.cleared.allow(forgetLocksAfter) {
		l.byKey = make(map[string]lockedRow)
	}
	row, ok := l.byKey[u.Key]
	if !ok || row.version != u.old {
		row = lockedRow{u.old, time.Now().Add(-waited)}
		l.byKey[u.Key] = row
	}
	limit := maxLockWait
	if deadline, ok := ctx.Deadline(); ok {
		limit = min(limit, time.Until(deadline)/2)
	}
	if time.Since(row.since) >= limit {
		u.receipt.Err = errRowLock
	}
}

// withoutLocked returns the keys of the rows that exist and that nobody has locked, or all keys if
// the server cannot tell.
func (t *table) withoutLocked(ctx context.Context, keys []string) ([]string, error) {
	if len(keys) == 0 || t.dialect != Postgres && !t.skipsLocked {
		return keys, nil
	}
	return t.query(ctx, scanOne[string], "SELECT name FROM "+t.byName()+" WHERE name IN ("+list("?", len(keys))+") FOR UPDATE SKIP LOCKED", arguments(keys)...)
}

// byName is the table for a statement that locks rows by their names. MySQL would scan a small
// table, and wait for every locked row in it.
func (t *table) byName() string {
	if t.keyedByName {
		return t.quoted + " FORCE INDEX (PRIMARY)"
	}
	return t.quoted
}
