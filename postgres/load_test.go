package postgres

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func connections(t testing.TB, admin *pgxpool.Pool, application string) (n int) {
	t.Helper()
	must(t, admin.QueryRow(t.Context(), "SELECT count(*) FROM pg_stat_activity WHERE application_name = $1 AND datname = current_database()", application).Scan(&n))
	return n
}

// countInLog counts a text in the server's log.
func countInLog(t testing.TB, s *testserver.Postgres, text string) int {
	t.Helper()
	log, err := os.ReadFile(filepath.Join(filepath.Dir(testserver.NeedDir(t, s)), "postgres.log"))
	must(t, err)
	return strings.Count(string(log), text)
}

// Each sale needs a connection of its own, beside those of all waiting Lockers.
func TestFiftyLockersLeaveConnectionsForTheWork_Long(t *testing.T) {
	s := own(t, "max_connections=100")
	execAll(t, poolOf(t, s.URL()), "CREATE ROLE app LOGIN")
	queueAndWork(t, s, strings.Replace(s.URL(), "postgres@", "app@", 1), 50)
}

func TestTwelveLockersBehindADefaultPooler(t *testing.T) {
	s := own(t)
	queueAndWork(t, s, testserver.NeedPgBouncer(t, s, "session", "default_pool_size = 20").URL(), 12)
}

func TestWaiterYieldsItsSessionBehindAFullPooler(t *testing.T) {
	s := own(t)
	admin := poolOf(t, s.URL())
	url := testserver.NeedPgBouncer(t, s, "session", "max_client_conn = 4").URL()
	h, err := openURL(t, s.URL()).Acquire(expect.Context(t), "n")
	must(t, err)
	l := openURL(t, url)
	waiter := expect.InBackground(t, l, "n")
	within(t, 30*time.Second, "the waiter blocks, and the pooler is full", func() bool {
		pids, err := locked(t.Context(), admin, "n")
		must(t, err)
		if len(pids) < 2 {
			return false
		}
		conn, err := pgx.Connect(t.Context(), url)
		if err == nil {
			t.Cleanup(func() { conn.Close(t.Context()) })
		}
		return err != nil
	})
	_, err = l.TryAcquire(t.Context(), "other")
	must(t, err)
	must(t, h.Release(t.Context()))
	expect.Next(t, "the waiter", waiter)
}

func queueAndWork(t *testing.T, s server, url string, n int) {
	admin := poolOf(t, s.URL())
	must(t, admin.Ping(t.Context()))
	h, err := openURL(t, url).Acquire(expect.Context(t), "n")
	must(t, err)
	var lockers []lock.Locker
	for range n {
		lockers = append(lockers, openURL(t, url))
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	var inside, done atomic.Int32
	work := func(ctx context.Context, _ *lock.Handle) error {
		defer inside.Add(-1)
		if inside.Add(1) > 1 {
			return errors.New("two have the lock")
		}
		conn, err := pgx.Connect(ctx, url)
		if err != nil {
			return err
		}
		defer conn.Close(ctx)
		done.Add(1)
		return conn.Ping(ctx)
	}
	for i := range 2 * n {
		wg.Go(func() {
			if err := lock.Do(ctx, lockers[i%n], "n", work); err != nil && ctx.Err() == nil {
				t.Error(err)
			}
		})
	}
	within(t, 30*time.Second, "each Locker waits, on one connection", func() bool {
		pids, err := locked(ctx, admin, "n")
		must(t, err)
		var sessions int
		must(t, admin.QueryRow(ctx, "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND objsubid = 2"+notStamp).Scan(&sessions))
		return len(pids) == n+1 && sessions == n+1
	})
	must(t, h.Release(ctx))
	if wg.Wait(); int(done.Load()) != 2*n {
		t.Errorf("%d of %d jobs ran", done.Load(), 2*n)
	}
}

// A waiter gives up the only connection that the server allows when another call needs it.
func TestOneConnectionIsEnough(t *testing.T) {
	t.Parallel()
	s := own(t)
	admin := poolOf(t, s.URL())
	execAll(t, admin, "CREATE ROLE app LOGIN CONNECTION LIMIT 1")
	h, err := openURL(t, s.URL()).Acquire(expect.Context(t), "n")
	must(t, err)
	l := openURL(t, strings.Replace(s.URL(), "postgres@", "app@", 1))
	waiter := acquireInBackground(t, l, "n")
	seesHolder(t, admin, "n")
	free, err := l.TryAcquire(t.Context(), "free")
	must(t, err)
	must(t, h.Release(t.Context()))
	must(t, next(t, "the waiter", waiter).Release(t.Context()))
	must(t, free.Release(t.Context()))
}

func TestTryAcquire_WaiterYieldsWhenLoginFails(t *testing.T) {
	t.Parallel()
	s := databaseFor(t)
	admin := poolOf(t, s.URL())
	execAll(t, admin, "CREATE ROLE revoked LOGIN")
	h, err := openURL(t, s.URL()).Acquire(expect.Context(t), "n")
	must(t, err)
	l := openURL(t, strings.Replace(s.URL(), "postgres@", "revoked@", 1)+"&lock_max_waiters=0")
	waiter := acquireInBackground(t, l, "n")
	seesHolder(t, admin, "n")
	execAll(t, admin, "ALTER ROLE revoked NOLOGIN")
	_, err = l.TryAcquire(t.Context(), "free")
	must(t, err)
	must(t, h.Release(t.Context()))
	next(t, "the waiter", waiter)
}

func TestReleasedLocksReserveNoRoom(t *testing.T) {
	t.Parallel()
	s := own(t, "max_locks_per_transaction=10", "max_connections=40")
	fill := func(l lock.Locker, prefix int) (held []*lock.Handle) {
		for i := range 150 {
			h, err := l.TryAcquire(t.Context(), fmt.Sprint(prefix, " ", i))
			if errors.Is(err, lock.ErrUnavailable) {
				break
			}
			must(t, err)
			held = append(held, h)
		}
		return held
	}
	var lockers []lock.Locker
	for i := range 4 {
		lockers = append(lockers, openURL(t, s.URL()))
		for _, h := range fill(lockers[i], i) {
			must(t, h.Release(t.Context()))
		}
	}
	total := 0
	for i, l := range lockers {
		total += len(fill(l, i))
	}
	if total < 150 || total > 220 {
		t.Errorf("%d locks in a table for 400, want about half", total)
	}
}

func TestPredicateLocksTakeNoRoom(t *testing.T) {
	t.Parallel()
	s := own(t, "max_locks_per_transaction=10", "max_connections=40", "max_pred_locks_per_transaction=1000", "max_pred_locks_per_page=1000", "enable_seqscan=off", "enable_bitmapscan=off")
	admin := poolOf(t, s.URL())
	execAll(t, admin, "CREATE TABLE t (a int PRIMARY KEY, b int)", "INSERT INTO t SELECT generate_series(1, 300), 0")
	tx, err := admin.BeginTx(t.Context(), pgx.TxOptions{IsoLevel: pgx.Serializable})
	must(t, err)
	defer tx.Rollback(t.Context())
	_, err = tx.Exec(t.Context(), "SELECT sum(b) FROM t WHERE a > 0")
	must(t, err)
	l := openURL(t, s.URL())
	for i := range 20 {
		_, err := l.TryAcquire(t.Context(), fmt.Sprint(i))
		must(t, err)
	}
}

func TestQuickHandOffScansNoLocks(t *testing.T) {
	t.Parallel()
	s := own(t, "log_statement=all")
	admin := poolOf(t, s.URL())
	must(t, pgx.BeginFunc(t.Context(), admin, func(tx pgx.Tx) error { return InTx(t.Context(), tx, "", "n") }))
	if n := countInLog(t, s, "pg_lock_status"); n > 0 {
		t.Errorf("%d scans for a transaction's free lock", n)
	}
	holder, l := openURL(t, s.URL()), openURL(t, s.URL())
	within(t, 20*time.Second, "a hand-off without a scan", func() bool {
		before := countInLog(t, s, "pg_lock_status")
		h, err := holder.Acquire(expect.Context(t), "n")
		must(t, err)
		waiter := acquireInBackground(t, l, "n")
		seesHolder(t, admin, "n")
		must(t, h.Release(t.Context()))
		must(t, next(t, "the waiter", waiter).Release(t.Context()))
		return countInLog(t, s, "pg_lock_status") == before
	})
}

// plainUsers lets two programs take turns with pg_advisory_lock(42) until the test ends.
func plainUsers(t *testing.T, s server, hold time.Duration) {
	var wg sync.WaitGroup
	t.Cleanup(wg.Wait)
	for range 2 {
		conn, err := pgx.Connect(t.Context(), s.URL())
		must(t, err)
		wg.Go(func() {
			defer conn.Close(t.Context())
			for t.Context().Err() == nil {
				_, _ = conn.Exec(t.Context(), "SELECT pg_advisory_lock(42), pg_sleep($1), pg_advisory_unlock(42)", hold.Seconds())
			}
		})
	}
	waitsFor(t, poolOf(t, s.URL()), Key(42), 2)
}

func TestKeyTakesTurnsWithSlowPlainUsers(t *testing.T) {
	t.Parallel()
	s := databaseFor(t)
	plainUsers(t, s, 300*time.Millisecond)
	l := openURL(t, s.URL())
	for range 3 {
		must(t, next(t, "a turn", acquireInBackground(t, l, Key(42))).Release(t.Context()))
	}
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	must(t, pgx.BeginFunc(ctx, poolOf(t, s.URL()), func(tx pgx.Tx) error { return InTx(ctx, tx, "", Key(42)) }))
}

func TestLongSliceEndsWithItsCaller(t *testing.T) {
	t.Parallel()
	s := own(t)
	plainUsers(t, s, time.Minute)
	if _, err := openURL(t, s.URL()).Acquire(expect.Context(t), Key(42), lock.MaxWait(3*time.Second)); !errors.Is(err, lock.ErrHeld) {
		t.Fatal(err)
	}
	waitsFor(t, poolOf(t, s.URL()), Key(42), 2)
}

func TestWaiterWithoutASessionGetsABusyLock(t *testing.T) {
	t.Parallel()
	s := databaseFor(t)
	plainUsers(t, s, 5*time.Millisecond)
	l := openURL(t, s.URL()+"&lock_max_waiters=0")
	must(t, next(t, "a turn", acquireInBackground(t, l, Key(42), lock.WithToken())).Release(t.Context()))
}

func TestMaxWaitersLimitsConnections(t *testing.T) {
	t.Parallel()
	for _, limit := range []int{0, 2} {
		s := databaseFor(t)
		admin, holder := poolOf(t, s.URL()), openURL(t, s.URL())
		l := openURL(t, fmt.Sprint(s.URL(), "&application_name=waiter&lock_max_waiters=", limit))
		var waiters []<-chan *lock.Handle
		for i := range 6 {
			_, err := holder.Acquire(expect.Context(t), fmt.Sprint(i))
			must(t, err)
			waiters = append(waiters, acquireInBackground(t, l, fmt.Sprint(i)))
		}
		time.Sleep(time.Second) // time to open too many
		within(t, 10*time.Second, "one connection more than the limit", func() bool { return connections(t, admin, "waiter") == limit+1 })
		must(t, holder.Close())
		for _, w := range waiters {
			next(t, "a waiter", w)
		}
	}
}
