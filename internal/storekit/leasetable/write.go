package leasetable

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/interlock-go/lock/internal/storekit/lease"
)

// The limits of a statement that renews several locks. They keep it below 999 parameters
// and MySQL's smallest default of max_allowed_packet.
const (
	renewBatch       = 64
	maxBatchedRecord = 16 << 10
)

// The check of why an update has missed its row costs a round trip, which a distant holder needs
// for its renewal. So it is made only after several attempts, and not often.
const (
	checkAttempt  = 2
	checkInterval = 100 * time.Millisecond
)

// durableCommit is a condition that is always true. It makes Postgres flush this one
// transaction, even with synchronous_commit=off.
const durableCommit = " AND (current_setting('synchronous_commit') <> 'off' OR set_config('synchronous_commit', 'on', true) = 'on')"

// Write gives each version a random number, which neither a DELETE nor a restore brings back.
func (t *table) Write(ctx context.Context, changes []lease.Change) ([]lease.Receipt, error) {
	var creates []lease.Change
	var together, alone []rowUpdate
	receipts := make([]lease.Receipt, len(changes))
	for i, c := range changes {
		if c.Version == "" {
			creates = append(creates, c)
			continue
		}
		old, err := strconv.ParseInt(c.Version, 10, 64)
		if err != nil {
			return nil, err
		}
		u := rowUpdate{Change: &changes[i], old: old, next: rand.Int64(), receipt: &receipts[i]}
		if t.dialect == Postgres || c.Renewal && len(c.Data) <= maxBatchedRecord {
			together = append(together, u)
		} else {
			alone = append(alone, u)
		}
	}
	if err := t.insert(ctx, creates); err != nil {
		return nil, err
	}
	var err error
	switch {
	case len(together) < 2:
		alone, together = append(alone, together...), nil
	case t.dialect == Postgres:
		err = t.updateBatch(ctx, together)
	default:
		err = t.renewTogether(ctx, together)
	}
	if err != nil {
		return nil, err
	}
	for i, u := range alone {
		switch err := t.updateOne(ctx, u); {
		case errors.Is(err, lease.ErrConflict):
		case err != nil && len(together)+i > 0:
			return nil, unavailableAfterWrites(err)
		case err != nil:
			return nil, err
		}
	}
	return receipts, nil
}

type rowUpdate struct {
	*lease.Change
	old, next int64
	receipt   *lease.Receipt
}

func (u rowUpdate) args() []any { return []any{u.next, u.KeepUntil.Unix(), u.Data, u.Key, u.old} }
func (u rowUpdate) applied()    { u.receipt.Version = strconv.FormatInt(u.next, 10) }

func keysOf(updates []rowUpdate) []string {
	keys := make([]string, len(updates))
	for i, u := range updates {
		keys[i] = u.Key
	}
	return keys
}

// insert sorts its rows, so that two batches cannot deadlock.
func (t *table) insert(ctx context.Context, creates []lease.Change) error {
	if len(creates) == 0 {
		return nil
	}
	slices.SortFunc(creates, func(a, b lease.Change) int { return strings.Compare(a.Key, b.Key) })
	var args []any
	for _, c := range creates {
		args = append(args, c.Key, rand.Int64(), c.KeepUntil.Unix(), c.Data)
	}
	statement := "INSERT INTO " + t.quoted + " (name, version, keep_until, record) VALUES " + list("(?, ?, ?, ?)", len(creates)) + " " + t.dialect.ifAbsent
	if t.dialect == MySQL {
		statement = mariaDBLockTimeout + statement
	}
	return t.exec(ctx, statement, args...)
}

func (t *table) updateOne(ctx context.Context, u rowUpdate) error {
	if t.locked.has(u) {
		if t.dialect == Postgres {
			return t.updateBatch(ctx, []rowUpdate{u})
		}
		if free, err := t.skipLocked(ctx, []rowUpdate{u}); len(free) == 0 {
			return err
		}
	}
	n, err := t.update(ctx, []rowUpdate{u}, "version = ?, keep_until = ?, record = ? WHERE name = ? AND version = ?", u.args())
	if errors.Is(err, errRowLock) {
		t.locked.note(ctx, u, maxLockWait)
		return nil
	}
	if n > 0 && err == nil {
		u.applied()
	}
	return err
}

// update runs an UPDATE that has the given text after SET, unless the server is read-only.
func (t *table) update(ctx context.Context, updates []rowUpdate, clauses string, args []any) (int64, error) {
	statement := "UPDATE " + t.byName() + " SET " + clauses
	if !t.logsStatements { // a replica would find the condition false, and skip the update
		statement += " AND NOT " + t.readOnlyIf
	}
	switch t.dialect {
	case Postgres:
		statement += postgresLockTimeout + durableCommit
	case MySQL:
		statement = mariaDBLockTimeout + statement
	}
	repeated := areRepeated(updates)
	return withConn(ctx, t, func(conn Conn) (int64, error) {
		n, err := t.execOn(ctx, conn, statement, args...)
		if err != nil {
			return 0, err
		}
		return n, t.checkUpdate(ctx, conn, n > 0, repeated)
	})
}

func areRepeated(updates []rowUpdate) bool {
	return slices.ContainsFunc(updates, func(u rowUpdate) bool { return u.Attempt >= checkAttempt })
}

// checkUpdate finds out whether an update has met a read-only server. Most that change no row
// have only lost a race. The next read checks its server too, but may get another connection.
func (t *table) checkUpdate(ctx context.Context, conn Conn, changed, repeated bool) error {
	switch {
	case changed && t.logsStatements:
		if t.checkWritable(ctx, conn) != nil {
			return unavailableAfterWrites(errors.New("the server may no longer be the primary"))
		}
	case !changed && repeated && t.readOnlyIf != never && t.checks.allow(checkInterval):
		return t.checkWritable(ctx, conn)
	}
	return nil
}

// skipLocked returns the updates whose rows nobody has locked. MySQL's UPDATE has no SKIP LOCKED.
func (t *table) skipLocked(ctx context.Context, updates []rowUpdate) ([]rowUpdate, error) {
	free, err := t.withoutLocked(ctx, keysOf(updates))
	if err != nil {
		return nil, err
	}
	return slices.DeleteFunc(updates, func(u rowUpdate) bool {
		skip := !slices.Contains(free, u.Key)
		if skip {
			t.locked.note(ctx, u, 0)
		}
		return skip
	}), nil
}

// renewTogether renews several rows of MySQL or SQLite in one commit, since a disk may flush
// only 100 times a second. MySQL's UPDATE does not say which rows it changed, so unless all
// were it reads them. A row that was overwritten in between counts as a conflict.
func (t *table) renewTogether(ctx context.Context, updates []rowUpdate) error {
	updates, err := t.skipLocked(ctx, updates)
	if len(updates) == 0 {
		return err
	}
	next := rand.Int64()
	var keepUntil, records, versions []any
	for i := range updates {
		u := &updates[i]
		u.next = next
		keepUntil = append(keepUntil, u.Key, u.KeepUntil.Unix())
		records = append(records, u.Key, u.Data)
		versions = append(versions, u.Key, u.old)
	}
	byName := "CASE name" + strings.Repeat(" WHEN ? THEN ?", len(updates)) + " END"
	n, err := t.update(ctx, updates, fmt.Sprintf("version = ?, keep_until = %s, record = %[1]s WHERE (name = ? AND version = ?%s)",
		byName, strings.Repeat(" OR name = ? AND version = ?", len(updates)-1)), slices.Concat([]any{next}, keepUntil, records, versions))
	if err != nil || n == 0 {
		return err
	}
	if n == int64(len(updates)) {
		for _, u := range updates {
			u.applied()
		}
		return nil
	}
	rows, err := t.Read(ctx, keysOf(updates))
	if err != nil {
		return unavailableAfterWrites(err)
	}
	for i, u := range updates {
		if rows[i].Version == strconv.FormatInt(next, 10) {
			u.applied()
		}
	}
	return nil
}
