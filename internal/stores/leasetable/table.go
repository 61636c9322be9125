package leasetable

import (
	"context"
	"fmt"
	"iter"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/interlock-go/lock/internal/stores/lease"
)

const (
	pageSize = 500 // rows in one statement of List or Sweep
	never    = "(1 = 0)"
)

// table implements [lease.Backend], [lease.Creator], [lease.Lister] and [lease.Sweeper].
type table struct {
	pool    *pool
	dialect *Dialect

	// Open sets these.
	name           tableName
	quoted         string
	user           string // as GRANT takes it
	readOnlyIf     string // a condition that every read and update checks
	readOnly       bool   // it was true at Open
	volatile       string // why commits may not survive a crash
	missing        bool   // there is no table, and this store only inspects
	hasWebRoles    bool   // see package webroles
	literals       bool   // the driver gets arguments in the statement's text
	checksTx       bool   // readOnlyIf is also true in an open transaction
	encrypted      bool   // such a driver reached Postgres with TLS
	keyedByName    bool   // name is the primary key of MySQL's table
	skipsLocked    bool   // MySQL has SKIP LOCKED
	logsStatements bool   // MySQL's replicas run the text of each statement
	batches        bool   // acquisitions and releases share statements
	opened         atomic.Bool

	locked         lockedRows
	drains, checks throttle
}

// throttle limits how often something is done.
type throttle struct{ last atomic.Pointer[time.Time] }

func (t *throttle) allow(interval time.Duration) bool {
	last := t.last.Load()
	return (last == nil || time.Since(*last) >= interval) && t.last.CompareAndSwap(last, new(time.Now()))
}

// scanSnapshot reads name, version, record, the clock, and whether the server is read-only. The
// clock in microseconds is also the floor of tokens, so they keep growing when rows are removed
// or an old dump is restored.
func scanSnapshot(row Scanner) (s lease.Snapshot, err error) {
	var version int64
	var readOnly bool
	if err = row.Scan(&s.Key, &version, &s.Data, &s.Floor, &readOnly); readOnly {
		return s, errReadOnly
	}
	if s.Now = time.UnixMicro(s.Floor); s.Key != "" {
		s.Version = strconv.FormatInt(version, 10)
	}
	return s, err
}

func (t *table) Read(ctx context.Context, keys []string) ([]lease.Snapshot, error) {
	return t.ReadOrCreate(ctx, keys, nil)
}

// ReadOrCreate creates records only on Postgres. It gets a row with the clock even if there is no record.
func (t *table) ReadOrCreate(ctx context.Context, keys, wanted []string) ([]lease.Snapshot, error) {
	snapshots := make([]lease.Snapshot, len(keys))
	if t.missing {
		return snapshots, nil
	}
	statement, args := t.readStatement(keys, wanted)
	rows, err := t.query(ctx, scanSnapshot, statement, args...)
	if err != nil {
		return nil, err
	}
	if len(rows) == 0 {
		return nil, errNoRows
	}
	for i, key := range keys {
		snapshots[i].Now = rows[0].Now
		if j := slices.IndexFunc(rows, func(s lease.Snapshot) bool { return s.Key == key }); j >= 0 {
			snapshots[i] = rows[j]
		}
	}
	return snapshots, nil
}

func (t *table) readStatement(keys, wanted []string) (string, []any) {
	if t.dialect == Postgres {
		return t.postgresRead(keys, wanted)
	}
	return "SELECT COALESCE(name, ''), COALESCE(version, 0), COALESCE(record, ''), " + t.dialect.now + ", " + t.readOnlyIf +
		" FROM (SELECT 1 AS one) AS one LEFT JOIN " + t.quoted + " ON name IN (" + list("?", len(keys)) + ")", arguments(keys)
}

func arguments(keys []string) []any {
	args := make([]any, len(keys))
	for i, key := range keys {
		args[i] = key
	}
	return args
}

// List reads a page at a time, and holds no connection while it yields.
func (t *table) List(ctx context.Context, prefix string) iter.Seq2[lease.Snapshot, error] {
	statement := fmt.Sprintf("SELECT name, version, record, %s, %s FROM %s WHERE name >= ? AND name < ? ORDER BY name LIMIT %d",
		t.dialect.now, t.readOnlyIf, t.quoted, pageSize)
	return func(yield func(lease.Snapshot, error) bool) {
		for from := prefix; !t.missing; {
			page, err := t.queryWithRetry(ctx, scanSnapshot, statement, from, prefix+"~") // all bytes of a key are between ! and ~
			if err != nil {
				yield(lease.Snapshot{}, err)
				return
			}
			for _, s := range page {
				if !yield(s, nil) {
					return
				}
			}
			if len(page) < pageSize {
				return
			}
			from = page[len(page)-1].Key + "!"
		}
	}
}

// Sweep deletes by primary key: a DELETE over a range would lock live rows on MySQL.
func (t *table) Sweep(ctx context.Context) (more bool, err error) {
	unused := "keep_until < (SELECT " + t.dialect.now + " / 1000000)"
	keys, err := t.queryWithRetry(ctx, scanOne[string],
		fmt.Sprintf("SELECT name FROM %s WHERE %s AND NOT %s ORDER BY keep_until LIMIT %d", t.quoted, unused, t.readOnlyIf, pageSize))
	if err == nil {
		more = len(keys) == pageSize
		keys, err = t.withoutLocked(ctx, keys)
	}
	if err != nil || len(keys) == 0 {
		return false, err
	}
	statement := "DELETE FROM " + t.quoted
	if t.dialect == MySQL {
		statement = mariaDBLockTimeout + "DELETE " + t.quoted + " FROM " + t.byName()
	}
	return more, t.execWithRetry(ctx, statement+" WHERE name IN ("+list("?", len(keys))+") AND "+unused, arguments(keys)...)
}

func (t *table) Close() error {
	t.pool.close()
	return nil
}
