package postgres

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/postgres/internal/pgsession"
)

func TestWait_LogsNoErrors(t *testing.T) {
	t.Parallel()
	s := own(t)
	admin := poolOf(t, s.URL())
	l, first, second := lockerOn(t, s.URL(), Options{}), lockerOn(t, s.URL(), Options{}), lockerOn(t, s.URL(), Options{})
	for _, long := range []bool{false, true} { // after a quick hand-off, a waiter expects another
		h, err := l.Acquire(expect.Context(t), "n")
		must(t, err)
		got := acquireInBackground(t, first, "n", lock.WithToken())
		waitsFor(t, admin, "n", 2)
		if long {
			ctx, cancel := context.WithTimeout(t.Context(), 10*slice)
			defer cancel()
			if _, err := second.Acquire(ctx, "n"); !errors.Is(err, lock.ErrHeld) {
				t.Errorf("the second waiter: %v, want %v", err, lock.ErrHeld)
			}
		}
		must(t, h.Release(t.Context()))
		must(t, next(t, "the lock, once it is free", got).Release(t.Context()))
	}
	if n := countInLog(t, s, "ERROR") + countInLog(t, s, "WARNING"); n > 0 {
		t.Errorf("%d errors and warnings in the server's log", n)
	}
}

// A Locker that nobody uses has no session, so that a server which is paid by the hour can
// pause. One with a lock keeps it.
func TestUnusedSessionEnds(t *testing.T) {
	t.Parallel()
	s := databaseFor(t)
	st := storeOn(t, s.URL(), Options{})
	admin := poolOf(t, s.URL())
	sessions := func() (n int) {
		must(t, admin.QueryRow(t.Context(), "SELECT count(*) FROM pg_stat_activity WHERE application_name LIKE 'interlock %' AND datname = current_database()").Scan(&n))
		return n
	}
	held, other := expect.Take(t, st, "n"), expect.Take(t, st, "other")
	on := held.Data.(*claimState).s
	age := func() {
		st.pool.mu.Lock()
		defer st.pool.mu.Unlock()
		on.idleSince = on.idleSince.Add(-maxIdle)
	}
	expect.Free(t, other)
	age()
	time.Sleep(pgsession.LossDetection)
	must(t, held.Renew(t.Context()))
	expect.Free(t, held)
	if n := sessions(); n != 1 {
		t.Errorf("%d sessions just after the lock was freed", n)
	}
	age()
	within(t, 10*time.Second, "the session has ended", func() bool { return sessions() == 0 })
	expect.Free(t, expect.Take(t, st, "n"))
}

// Waiting works even if the user may not use PL/pgSQL.
func TestWaitersWithoutPLpgSQL(t *testing.T) {
	t.Parallel()
	s := databaseFor(t)
	for _, statement := range []string{"REVOKE USAGE ON LANGUAGE plpgsql FROM PUBLIC", "CREATE ROLE plain LOGIN"} {
		_, err := poolOf(t, s.URL()).Exec(t.Context(), statement)
		must(t, err)
	}
	url := strings.Replace(s.URL(), "postgres@", "plain@", 1)
	h, err := lockerOn(t, url, Options{}).Acquire(expect.Context(t), "n")
	must(t, err)
	other, err := lockerOn(t, url, Options{}).Acquire(expect.Context(t), "other")
	must(t, err)
	waiter := acquireInBackground(t, lockerOn(t, url, Options{}), "n")
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	pool, done := poolOf(t, url), make(chan error, 1)
	go func() { done <- pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error { return InTx(ctx, tx, "", "other") }) }()
	admin := poolOf(t, s.URL())
	waitsFor(t, admin, "n", 2)
	waitsFor(t, admin, "other", 2)
	time.Sleep(3 * slice) // their statements time out and are repeated
	must(t, h.Release(t.Context()))
	must(t, other.Release(t.Context()))
	must(t, next(t, "the lock, once it is free", waiter).Release(t.Context()))
	must(t, <-done)
}
