package leasetable

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/interlock-go/lock/internal/stores/lease"
)

// The limits of a statement that updates several rows. They keep it below 999 parameters
// and MySQL's smallest default of max_allowed_packet.
const (
	maxBatch         = 64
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
	var creates, together, alone []rowUpdate
	receipts := make([]lease.Receipt, len(changes))
	renewals := !slices.ContainsFunc(changes, func(c lease.Change) bool { return !c.Renewal })
	for i, c := range changes {
		old, err := strconv.ParseInt(cmp.Or(c.Version, "0"), 10, 64)
		if err != nil {
			return nil, err
		}
		switch u := (rowUpdate{Change: &changes[i], old: old, next: rand.Int64(), receipt: &receipts[i]}); {
		case c.Version == "":
			creates = append(creates, u)
		case c.Patch != nil:
			alone = append(alone, u)
		case t.dialect == Postgres || (renewals || t.batches) && len(c.Data) <= maxBatchedRecord:
			together = append(together, u)
		default:
			alone = append(alone, u)
		}
	}
	var err error
	switch {
	case len(together) < 2:
		alone, together = append(alone, together...), nil
	case t.dialect == Postgres:
		err = t.updateBatch(ctx, together)
	case renewals:
		err = t.renewTogether(ctx, together)
	default:
		err = t.updateTogether(ctx, together)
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
	t.create(ctx, creates) // last, since it may wait for a lock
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

// create inserts the rows in one statement. On MySQL another transaction may have locked the gap
// where one of them belongs. That must not fail the others, so each then gets its own statement.
func (t *table) create(ctx context.Context, creates []rowUpdate) {
	err := t.insert(ctx, creates)
	if !errors.Is(err, errRowLock) || len(creates) == 1 {
		for _, u := range creates {
			if !errors.Is(err, lease.ErrConflict) {
				u.receipt.Err = err
			}
		}
		return
	}
	var wg sync.WaitGroup
	running := make(chan struct{}, max(t.dialect.maxCalls/2, 1)) // renewals need connections too
	for _, u := range creates {
		running <- struct{}{}
		wg.Go(func() {
			defer func() { <-running }()
			t.create(ctx, []rowUpdate{u})
		})
	}
	wg.Wait()
}

// insert sorts its rows, so that two batches cannot deadlock.
func (t *table) insert(ctx context.Context, creates []rowUpdate) error {
	if len(creates) == 0 {
		return nil
	}
	slices.SortFunc(creates, func(a, b rowUpdate) int { return strings.Compare(a.Key, b.Key) })
	var args []any
	for _, c := range creates {
		args = append(args, c.Key, c.next, c.KeepUntil.Unix(), c.Data)
	}
	statement := "INSERT INTO " + t.quoted + " (name, version, keep_until, record) VALUES " + list("(?, ?, ?, ?)", len(creates)) + " " + t.dialect.ifAbsent
	if t.dialect == MySQL {
		statement = mariaDBLockTimeout + statement
	}
	return t.exec(ctx, statement, args...)
}

func (t *table) updateOne(ctx context.Context, u rowUpdate) error {
	if t.locked.has(u) {
		if t.dialect == Postgres && u.Patch == nil {
			return t.updateBatch(ctx, []rowUpdate{u})
		}
		if free, err := t.skipLocked(ctx, []rowUpdate{u}); len(free) == 0 {
			return err
		}
	}
	clauses, args := u.clauses()
	n, err := t.update(ctx, []rowUpdate{u}, t.byName()+" "+clauses, args)
	if errors.Is(err, errRowLock) {
		t.locked.note(ctx, u, maxLockWait)
		return nil
	}
	if n > 0 && err == nil {
		u.applied()
		t.locked.forget(u.Key) // after a patch, the claim still knows only the old version
	}
	return err
}

// update runs an UPDATE that has the given text after its first word, unless the server is read-only.
func (t *table) update(ctx context.Context, updates []rowUpdate, clauses string, args []any) (int64, error) {
	statement := "UPDATE " + clauses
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
	return t.withConn(ctx, func(conn Conn) (int64, error) {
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
