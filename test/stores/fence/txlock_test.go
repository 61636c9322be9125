package sqltest

import (
	"context"
	"errors"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/testrig/expect"
	pglock "github.com/interlock-go/lock/postgres"
)

func txLockUnderContention(t *testing.T, c *libraryClient) {
	ctx := expect.Context(t)
	for _, name := range []string{pglock.Key(math.MinInt64), pglock.Key(-1), strings.Join(oddNames, "")} {
		before := c.stock(t)
		contend(t, func(int) error {
			return c.transact(ctx, func(tx libraryTx) error {
				if err := tx.lock(ctx, name); err != nil {
					return err
				}
				return sellSlowly(tx)
			})
		})
		wantSold(t, c.database, before, contenders*turns)
	}
}

// Without PL/pgSQL, the wait depends on the codes in the driver's errors.
func txLockExcludesLocker(t *testing.T, c *libraryClient) {
	ctx, name := expect.Context(t), pglock.Key(-42)
	url, _, _ := strings.Cut(c.dsn, "&")
	locker, err := lock.Open(ctx, url)
	must(t, err)
	defer locker.Close()
	exec(t, c.DB, "REVOKE USAGE ON LANGUAGE plpgsql FROM PUBLIC")
	holder, err := locker.Acquire(ctx, name)
	must(t, err)
	for _, role := range []string{"postgres", "pg_monitor"} {
		done := make(chan error, 1)
		var timeout string
		var during error
		go func() {
			done <- c.transact(ctx, func(tx libraryTx) error {
				if err := errors.Join(tx.exec("SET LOCAL ROLE "+role), tx.exec("SET LOCAL lock_timeout = '7s'"), tx.lock(ctx, name)); err != nil {
					return err
				}
				_, during = locker.TryAcquire(ctx, name)
				return tx.scan(&timeout, "SHOW lock_timeout")
			})
		}()
		expect.Within(t, 30*time.Second, "the transaction has waited for several slices", func() bool {
			var waits bool
			must(t, c.QueryRowContext(ctx, `SELECT count(*) > 0 FROM pg_sleep(0.1), pg_stat_activity
				WHERE datname = current_database() AND wait_event = 'advisory' AND query_start > xact_start + '1.1s'`).Scan(&waits))
			return waits || len(done) > 0
		})
		if len(done) > 0 {
			t.Fatalf("%s: returned while the lock was held: %v", role, <-done)
		}
		must(t, holder.Release(ctx))
		must(t, <-done)
		wantErrorIs(t, "during the transaction", during, lock.ErrHeld)
		if timeout != "7s" {
			t.Errorf("%s: lock_timeout is %s, want 7s", role, timeout)
		}
		holder, err = locker.TryAcquire(ctx, name)
		must(t, err)
	}
	short, cancel := context.WithTimeout(ctx, 200*time.Millisecond)
	defer cancel()
	wantErrorIs(t, "held lock", c.transact(ctx, func(tx libraryTx) error { return tx.lock(short, name) }), context.DeadlineExceeded)
}

func txLockRefusesSnapshot(t *testing.T, c *libraryClient) {
	ctx := expect.Context(t)
	err := c.transact(ctx, func(tx libraryTx) error {
		must(t, tx.exec("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ"))
		return tx.lock(ctx, "n")
	})
	wantErrorIs(t, "REPEATABLE READ", err, lock.ErrInvalid)
}
