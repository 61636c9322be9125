package leasetable

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/stores/lease"
)

// This file updates several rows of MySQL or SQLite in one commit, since a disk may flush only 100
// times a second. Such an UPDATE tells how many rows it has changed, but not which.

// canBatch reports whether acquisitions and releases can share statements. On MySQL that needs
// SKIP LOCKED, which a replica cannot repeat from the statement's text, and a short wait for
// locks, since an INSERT that waits keeps its other rows locked.
func (t *table) canBatch(ctx context.Context) (bool, error) {
	if t.dialect != MySQL {
		return true, nil
	}
	if !t.skipsLocked || !t.keyedByName || t.logsStatements {
		return false, nil
	}
	if brief, err := t.holds(ctx, "@@innodb_lock_wait_timeout <= 1 /*M! OR 1 */"); !brief { // see mariaDBLockTimeout
		return false, err
	}
	// A proxy, or a server that only resembles MySQL, may refuse the statement. No row has these keys.
	err := retryConflicts(ctx, func() error {
		_, err := t.updateAllOrNone(ctx, []rowUpdate{{Change: &lease.Change{Key: "a"}}, {Change: &lease.Change{Key: "b"}}})
		return err
	})
	if errors.Is(err, lock.ErrRefused) {
		return false, nil
	}
	return err == nil, err
}

// updateTogether knows the outcome for each row, because its statement changes all rows or none.
// After none, it tries again without the rows that are in the way.
func (t *table) updateTogether(ctx context.Context, updates []rowUpdate) error {
	for len(updates) > 0 {
		switch n, err := t.updateAllOrNone(ctx, updates); {
		case err != nil:
			return err
		case n == int64(len(updates)):
			allApplied(updates)
			return nil
		case n > 0:
			return unavailableAfterWrites(fmt.Errorf("the server changed %d of %d rows", n, len(updates)))
		}
		ready, err := t.stillReady(ctx, updates)
		if err != nil || len(ready) == len(updates) { // the next read finds out why
			return err
		}
		updates = ready
	}
	return nil
}

// updateAllOrNone first counts the rows that have their versions. MySQL locks them as it counts and
// leaves out those that others have locked, so the statement never waits, and cannot deadlock.
func (t *table) updateAllOrNone(ctx context.Context, updates []rowUpdate) (int64, error) {
	set, setArgs := assignAll(updates)
	match, matchArgs := matchAll(updates)
	count := "SELECT count(*) AS n FROM " + t.byName() + " WHERE " + match
	if t.dialect == SQLite {
		return t.update(ctx, updates, fmt.Sprintf("%s SET %s WHERE %s AND (%s) = %d", t.quoted, set, match, count, len(updates)),
			slices.Concat(setArgs, matchArgs, matchArgs))
	}
	return t.update(ctx, updates, fmt.Sprintf("(%s HAVING n = %d FOR UPDATE SKIP LOCKED) AS ready STRAIGHT_JOIN %s SET %s WHERE %s",
		count, len(updates), t.byName(), set, match), slices.Concat(matchArgs, setArgs, matchArgs))
}

// stillReady returns the updates whose rows have their versions, and are not locked.
func (t *table) stillReady(ctx context.Context, updates []rowUpdate) (ready []rowUpdate, err error) {
	statement := "SELECT name, version FROM " + t.byName() + " WHERE name IN (" + list("?", len(updates)) + ")"
	if t.dialect == MySQL {
		statement += " FOR UPDATE SKIP LOCKED"
	}
	type row struct {
		key     string
		version int64
	}
	rows, err := t.query(ctx, func(s Scanner) (r row, err error) {
		err = s.Scan(&r.key, &r.version)
		return r, err
	}, statement, arguments(keysOf(updates))...)
	if err != nil {
		return nil, err
	}
	for _, u := range updates {
		if i := slices.IndexFunc(rows, func(r row) bool { return r.key == u.Key }); i < 0 {
			t.locked.note(ctx, u, 0)
		} else if rows[i].version == u.old {
			ready = append(ready, u)
		}
	}
	return ready, nil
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

// renewTogether works on every server, and a conflict in one row does not delay the others. Unless
// all rows were changed, it reads them. A row that was overwritten in between counts as a conflict.
func (t *table) renewTogether(ctx context.Context, updates []rowUpdate) error {
	updates, err := t.skipLocked(ctx, updates)
	if len(updates) == 0 {
		return err
	}
	set, setArgs := assignAll(updates)
	match, matchArgs := matchAll(updates)
	n, err := t.update(ctx, updates, t.byName()+" SET "+set+" WHERE "+match, slices.Concat(setArgs, matchArgs))
	if err != nil || n == 0 {
		return err
	}
	if n == int64(len(updates)) {
		allApplied(updates)
		return nil
	}
	rows, err := t.Read(ctx, keysOf(updates))
	if err != nil {
		return unavailableAfterWrites(err)
	}
	for i, u := range updates {
		if rows[i].Version == strconv.FormatInt(u.next, 10) {
			u.applied()
		}
	}
	return nil
}

// shareVersion gives the updates the same new version, and returns it.
func shareVersion(updates []rowUpdate) int64 {
	for i := range updates {
		updates[i].next = updates[0].next
	}
	return updates[0].next
}

// assignAll gives the updates one new version, and returns the assignments of their statement.
func assignAll(updates []rowUpdate) (string, []any) {
	next := shareVersion(updates)
	var keepUntil, records []any
	for _, u := range updates {
		keepUntil = append(keepUntil, u.Key, u.KeepUntil.Unix())
		records = append(records, u.Key, u.Data)
	}
	byName := "CASE name" + strings.Repeat(" WHEN ? THEN ?", len(updates)) + " END"
	return "version = ?, keep_until = " + byName + ", record = " + byName, slices.Concat([]any{next}, keepUntil, records)
}

// matchAll returns the condition for the rows that still have their old versions.
func matchAll(updates []rowUpdate) (condition string, args []any) {
	for _, u := range updates {
		args = append(args, u.Key, u.old)
	}
	return "(name = ? AND version = ?" + strings.Repeat(" OR name = ? AND version = ?", len(updates)-1) + ")", args
}

func allApplied(updates []rowUpdate) {
	for _, u := range updates {
		u.applied()
	}
}
