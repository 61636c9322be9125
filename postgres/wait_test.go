package postgres

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// rerouted is a Locker whose connections go through a proxy until direct is set:
// so those that it has can fall silent for good, while new ones are well.
func rerouted(t testing.TB, s server, opts ...lock.SetupOption) (l lock.Locker, p *faultproxy.Proxy, direct *atomic.Bool) {
	t.Helper()
	p, _ = via(t, s)
	config, err := pgxpool.ParseConfig(s.URL())
	must(t, err)
	direct = new(atomic.Bool)
	config.ConnConfig.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
		if !direct.Load() {
			addr = p.Addr()
		}
		return new(net.Dialer).DialContext(ctx, network, addr)
	}
	pool, err := pgxpool.NewWithConfig(t.Context(), config)
	must(t, err)
	t.Cleanup(pool.Close)
	l, err = New(t.Context(), pool, Options{}, opts...)
	must(t, err)
	t.Cleanup(func() { _ = l.Close() })
	return l, p, direct
}

// A waiter whose connection falls silent finds out, and gets the lock by another.
func TestWaiterOnASilentConnection(t *testing.T) {
	t.Parallel()
	s := databaseFor(t)
	admin, holder := poolOf(t, s.URL()), lockerOn(t, s.URL(), Options{})
	l, p, direct := rerouted(t, s, lock.TTL(ttl))
	var held []*lock.Handle
	var waiters []<-chan *lock.Handle
	for i, opts := range [][]lock.Option{nil, {lock.WithToken()}} {
		name := fmt.Sprintf("n%d", i)
		h, err := holder.Acquire(expect.Context(t), name)
		must(t, err)
		held = append(held, h)
		waiters = append(waiters, acquireInBackground(t, l, name, opts...))
		waitsFor(t, admin, name, 2)
	}
	direct.Store(true)
	p.SetMode(faultproxy.Blackhole)
	for i, h := range held {
		must(t, h.Release(t.Context()))
		must(t, next(t, "a waiter whose connection fell silent", waiters[i]).Release(t.Context()))
	}
}

// What a waiter does at the server keeps neither VACUUM nor an index
// from their work, though the session on which it began was ended.
func TestWaitersHoldNoSnapshot(t *testing.T) {
	t.Parallel()
	s := own(t, "autovacuum=off")
	admin := poolOf(t, s.URL())
	_, err := admin.Exec(t.Context(), "CREATE TABLE t AS SELECT n AS a, repeat('x', 100) AS b FROM generate_series(1, 2000) n")
	must(t, err)
	holder, l := lockerOn(t, s.URL(), Options{}), lockerOn(t, s.URL(), Options{})
	h, err := holder.Acquire(expect.Context(t), "n")
	must(t, err)
	waiter := acquireInBackground(t, l, "n")
	waitsFor(t, admin, "n", 2)
	size := func() (pages int) {
		must(t, admin.QueryRow(t.Context(), "SELECT pg_relation_size('t') / 8192").Scan(&pages))
		return pages
	}
	before := size()
	for range 12 {
		_, err := admin.Exec(t.Context(), "UPDATE t SET a = a + 1")
		must(t, err)
		time.Sleep(slice) // what was there before the update is seen by nobody after it
		_, err = admin.Exec(t.Context(), "VACUUM t")
		must(t, err)
	}
	if after := size(); after > 4*before {
		t.Errorf("a table of %d pages has %d after 12 updates, each with a VACUUM after it", before, after)
	}
	_, err = admin.Exec(t.Context(), `SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name LIKE 'interlock%' AND state = 'idle'
		AND pid NOT IN (SELECT pid FROM pg_locks WHERE locktype = 'advisory' AND mode = 'ExclusiveLock' AND granted)`)
	must(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	if _, err = admin.Exec(ctx, "CREATE INDEX CONCURRENTLY i ON t (a)"); err != nil {
		t.Errorf("an index beside a waiter whose first session was ended: %v", err)
	}
	must(t, h.Release(t.Context()))
	must(t, next(t, "the waiter", waiter).Release(t.Context()))
}

// A connection takes longer to make than these callers wait. It is there for the
// later ones.
func TestShortDeadlinesGetALockInTheEnd(t *testing.T) {
	t.Parallel()
	s := databaseFor(t)
	p, url := via(t, s)
	l := lockerOn(t, url, Options{})
	p.SetMode(faultproxy.Delay(100 * time.Millisecond))
	for _, acquire := range []func(context.Context, string, ...lock.Option) (*lock.Handle, error){l.TryAcquire, l.Acquire} {
		got := false
		for range 15 {
			ctx, cancel := context.WithTimeout(t.Context(), 900*time.Millisecond)
			h, err := acquire(ctx, "n", lock.TTL(10*time.Second))
			cancel()
			if err == nil {
				got = true
				must(t, h.Release(t.Context()))
				break
			}
		}
		if !got {
			t.Error("none of 15 callers got a free lock, with 900ms each and a round trip of 200ms")
		}
	}
}

// terminate ends the sessions that have a name's lock, and returns when the
// server has freed it.
func terminate(t testing.TB, admin *pgxpool.Pool, name string) {
	t.Helper()
	pids, err := locked(t.Context(), admin, name)
	must(t, err)
	for _, pid := range pids {
		_, err = admin.Exec(t.Context(), "SELECT pg_terminate_backend($1)", pid)
		must(t, err)
	}
	within(t, 10*time.Second, "the server has freed the lock of an ended session", func() bool {
		pids, err := locked(t.Context(), admin, name)
		must(t, err)
		return len(pids) == 0
	})
}

// A holder whose session the server has ended is told so: by Release, and before a
// waiter has the lock.
func TestTerminatedHolderIsTold(t *testing.T) {
	t.Parallel()
	s := databaseFor(t)
	admin := poolOf(t, s.URL())
	l, other := lockerOn(t, s.URL(), Options{}), lockerOn(t, s.URL(), Options{})
	for range 20 {
		h, err := l.Acquire(expect.Context(t), "n")
		must(t, err)
		terminate(t, admin, "n")
		if err := h.Release(t.Context()); !errors.Is(err, lock.ErrLost) {
			t.Fatalf("Release of a lock that the server had freed says %v", err)
		}
	}
	for round := range 3 {
		h, err := l.Acquire(expect.Context(t), "n")
		must(t, err)
		waiter := acquireInBackground(t, other, "n")
		seesHolder(t, admin, "n")
		pids, err := locked(t.Context(), admin, "n")
		must(t, err)
		_, err = admin.Exec(t.Context(), "SELECT pg_terminate_backend($1)", pids[0])
		must(t, err)
		second := next(t, "the waiter", waiter)
		if h.Err() == nil {
			t.Errorf("round %d: two have the lock", round)
		}
		must(t, second.Release(t.Context()))
	}
}

// A waiter that is stopped or cut off does not keep others from a free lock for long,
// however long its TTL.
func TestStoppedWaitersKeepNobodyOut(t *testing.T) {
	t.Parallel()
	s := databaseFor(t)
	admin, holder := poolOf(t, s.URL()), lockerOn(t, s.URL(), Options{})
	h, err := holder.Acquire(expect.Context(t), "n")
	must(t, err)
	ctx, cancel := context.WithCancel(expect.Context(t))
	var gone sync.WaitGroup
	defer gone.Wait()
	defer cancel()
	var cut []*faultproxy.Proxy
	for range 6 {
		p, url := via(t, s)
		cut = append(cut, p)
		l := lockerOn(t, url, Options{}, lock.TTL(time.Minute))
		gone.Go(func() { _, _ = l.Acquire(ctx, "n") })
	}
	waitsFor(t, admin, "n", 7)
	waiter := acquireInBackground(t, lockerOn(t, s.URL(), Options{}), "n")
	waitsFor(t, admin, "n", 8)
	for _, p := range cut {
		p.SetMode(faultproxy.Blackhole)
	}
	must(t, h.Release(t.Context()))
	must(t, next(t, "the one waiter that is well", waiter).Release(t.Context()))
}

// With a distant server locks can still be taken, and are not lost.
func TestFarServer_Long(t *testing.T) {
	t.Parallel()
	p, url := via(t, databaseFor(t))
	l := lockerOn(t, url, Options{}, lock.TTL(3*time.Second))
	p.SetMode(faultproxy.Delay(200 * time.Millisecond))
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for range 3 {
		h, err := l.Acquire(ctx, "n")
		must(t, err)
		time.Sleep(4 * time.Second) // more than a TTL
		must(t, h.Err())
		must(t, h.Release(ctx))
	}
}

// Transactions and Lockers that want one lock all the time leave each other their
// turns, and a transaction that waits holds no snapshot for long.
func TestTransactionsAndLockersTakeTurns(t *testing.T) {
	t.Parallel()
	s := own(t)
	admin := poolOf(t, s.URL())
	inTx := func(ctx context.Context, name string) error {
		tx, err := admin.Begin(ctx)
		if err != nil {
			return err
		}
		defer tx.Rollback(context.WithoutCancel(ctx))
		err = InTx(ctx, tx, "", name)
		time.Sleep(5 * time.Millisecond)
		return err
	}
	for _, busyTx := range []bool{true, false} {
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		name := fmt.Sprintf("busy%v", busyTx)
		locker := func(l lock.Locker) error {
			return lock.Do(ctx, l, name, func(context.Context, *lock.Handle) error { time.Sleep(5 * time.Millisecond); return nil })
		}
		var busy sync.WaitGroup
		for range 3 {
			l := lockerOn(t, s.URL(), Options{})
			busy.Go(func() {
				for ctx.Err() == nil {
					if busyTx {
						_ = inTx(ctx, name)
					} else {
						_ = locker(l)
					}
				}
			})
		}
		one := lockerOn(t, s.URL(), Options{})
		for range 3 {
			ask := inTx
			if busyTx {
				ask = func(context.Context, string) error { return locker(one) }
			}
			if err := ask(ctx, name); err != nil {
				t.Errorf("transactions are busy: %v: the other waited in vain: %v", busyTx, err)
			}
		}
		cancel()
		busy.Wait()
	}
	h, err := lockerOn(t, s.URL(), Options{}).Acquire(expect.Context(t), "n")
	must(t, err)
	ctx, cancel := context.WithCancel(t.Context())
	waited := make(chan error, 1)
	go func() { waited <- inTx(ctx, "n") }()
	waitsFor(t, admin, "n", 2)
	// What is done from now on is not in its snapshot for long.
	var now int64
	must(t, admin.QueryRow(t.Context(), "SELECT txid_current()").Scan(&now))
	within(t, 10*time.Second, "a transaction that waits has a new snapshot", func() bool {
		var n int
		must(t, admin.QueryRow(t.Context(), "SELECT count(*) FROM pg_stat_activity WHERE backend_xmin::text::bigint <= $1 AND pid <> pg_backend_pid()", now).Scan(&n))
		return n == 0
	})
	cancel()
	if err := <-waited; !errors.Is(err, context.Canceled) {
		t.Errorf("a transaction that waited until its ctx ended: %v", err)
	}
	must(t, h.Release(t.Context()))
}

// Programs that block at the server for a lock all the time leave a Locker its turn.
func TestLockerBesideProgramsThatBlock(t *testing.T) {
	t.Parallel()
	s := databaseFor(t)
	admin, l := poolOf(t, s.URL()), lockerOn(t, s.URL(), Options{})
	ctx, cancel := context.WithCancel(t.Context())
	var busy sync.WaitGroup
	defer busy.Wait()
	defer cancel()
	for i := range 3 {
		conn, err := admin.Acquire(t.Context())
		must(t, err)
		_, err = conn.Exec(t.Context(), "SELECT pg_advisory_lock($1, -1)", -1-i) // it looks like no sign of ours
		must(t, err)
		busy.Go(func() {
			defer conn.Release()
			for ctx.Err() == nil {
				_, _ = conn.Exec(context.WithoutCancel(ctx), "SELECT pg_advisory_lock(42), pg_sleep(0.005)")
				_, _ = conn.Exec(context.WithoutCancel(ctx), "SELECT pg_advisory_unlock(42)")
			}
		})
	}
	for _, opts := range [][]lock.Option{nil, {lock.WithToken()}, nil} {
		must(t, next(t, "a Locker beside programs that block", acquireInBackground(t, l, Key(42), opts...)).Release(t.Context()))
	}
	soon, enough := context.WithTimeout(t.Context(), 15*time.Second)
	defer enough()
	tx, err := admin.Begin(soon)
	must(t, err)
	must(t, InTx(soon, tx, "", Key(42)))
	must(t, tx.Rollback(soon))
}

// However many names a Locker waits for, each wait has its chance beside the
// clients that ask for the same name all the time.
func TestNoNameStarves(t *testing.T) {
	t.Parallel()
	s := databaseFor(t)
	l, st := withStore(t, s.URL())
	holder := lockerOn(t, s.URL(), Options{})
	ctx, cancel := context.WithCancel(expect.Context(t))
	var waiting sync.WaitGroup
	defer waiting.Wait()
	defer cancel()
	for i := range 12 {
		name := fmt.Sprintf("held%d", i)
		_, err := holder.Acquire(expect.Context(t), name)
		must(t, err)
		waiting.Go(func() { _, _ = l.Acquire(ctx, name) })
	}
	awaitWaiting(t, st, 12)
	for range 3 {
		busy := lockerOn(t, s.URL(), Options{})
		waiting.Go(func() {
			for ctx.Err() == nil {
				if h, err := busy.Acquire(ctx, "hot"); err == nil {
					time.Sleep(5 * time.Millisecond)
					_ = h.Release(ctx)
				}
			}
		})
	}
	for range 3 {
		must(t, next(t, "one wait of many, beside busy clients", acquireInBackground(t, l, "hot")).Release(t.Context()))
	}
}

// The server has one table for the locks of all its clients, and a full one makes
// everybody's statements fail.
func TestOthersHavePlaceInTheLockTable(t *testing.T) {
	t.Parallel()
	s := own(t, "max_locks_per_transaction=10", "max_connections=40")
	admin := poolOf(t, s.URL())
	lockers := []lock.Locker{lockerOn(t, s.URL(), Options{}), lockerOn(t, s.URL(), Options{}), lockerOn(t, s.URL(), Options{})}
	var err error
	n := 0
	for ; err == nil && n < 20_000; n++ {
		_, err = lockers[n%len(lockers)].TryAcquire(t.Context(), fmt.Sprintf("n%d", n))
	}
	if !errors.Is(err, lock.ErrUnavailable) || !strings.Contains(err.Error(), "max_locks_per_transaction") {
		t.Errorf("after %d locks: %v", n, err)
	}
	tx, err := admin.Begin(t.Context())
	must(t, err)
	if _, err = tx.Exec(t.Context(), "SELECT pg_advisory_xact_lock(1, n) FROM generate_series(1, 100) n"); err != nil {
		t.Errorf("another client beside %d locks: %v", n, err)
	}
	_ = tx.Rollback(t.Context())
}

// A label is for people, and may have any bytes.
func TestAnyOwner(t *testing.T) {
	t.Parallel()
	s := databaseFor(t)
	for _, owner := range []string{"a\x00b", "\x00", "\xff\xfe", strings.Repeat("ü", lock.MaxOwnerLen/2), "%s'\"\\ \n"} {
		l := lockerOn(t, s.URL(), Options{}, lock.Owner(owner))
		h, err := l.Acquire(expect.Context(t), "n")
		if err != nil {
			t.Errorf("the owner %q: %v", owner, err)
			continue
		}
		must(t, h.Release(t.Context()))
	}
}

// Close ends all waits and releases, also where the server has fallen silent, and
// where ctx never ends.
func TestCloseEndsWaitsOnSilentConnections(t *testing.T) {
	t.Parallel()
	s := databaseFor(t)
	holder := lockerOn(t, s.URL(), Options{})
	p, url := via(t, s)
	l := lockerOn(t, url, Options{}, lock.TTL(40*time.Second))
	mine, err := l.Acquire(expect.Context(t), "mine")
	must(t, err)
	returned := make(chan string, 8)
	for i := range 4 {
		name := fmt.Sprintf("n%d", i)
		_, err := holder.Acquire(expect.Context(t), name)
		must(t, err)
		go func() {
			_, _ = l.Acquire(context.Background(), name) // no deadline: only Close may end it
			returned <- "Acquire of " + name
		}()
		waitsFor(t, poolOf(t, s.URL()), name, 2)
	}
	p.SetMode(faultproxy.Blackhole)
	go func() {
		_ = mine.Release(context.Background())
		returned <- "Release"
	}()
	go func() {
		_, _ = l.Acquire(context.Background(), "free") // no deadline: only Close may end it
		returned <- "Acquire of a free lock"
	}()
	time.Sleep(200 * time.Millisecond) // they are under way, or Close refuses them
	_ = l.Close()
	late := time.After(15 * time.Second)
	for n := range 6 {
		select {
		case <-returned:
		case <-late:
			t.Fatalf("15s after Close %d of 6 calls have returned", n)
		}
	}
}

// If others are in line when a lock is released, its former holder queues at once when it
// wants the lock again. That does no harm if the lock is free by then.
func TestPassedOnLock(t *testing.T) {
	t.Parallel()
	s := databaseFor(t)
	st, other := storeOn(t, s.URL(), Options{}), lockerOn(t, s.URL(), Options{})
	l, err := lock.New(st)
	must(t, err)
	for _, awaited := range []bool{true, false} {
		h, err := other.Acquire(expect.Context(t), "n")
		must(t, err)
		waiter := acquireInBackground(t, l, "n")
		waitsFor(t, poolOf(t, s.URL()), "n", 2)
		must(t, h.Release(t.Context()))
		mine := next(t, "the waiter", waiter)
		st.waiters.recordPassed(0)
		if awaited {
			waiter = acquireInBackground(t, other, "n")
			waitsFor(t, poolOf(t, s.URL()), "n", 2)
		}
		must(t, mine.Release(t.Context()))
		if got := st.waiters.passedKey != 0; got != awaited {
			t.Errorf("another stood in line: %v, and who gave the lock back heard: %v", awaited, got)
		}
		if awaited {
			must(t, next(t, "the other", waiter).Release(t.Context()))
		}
		h, err = l.Acquire(expect.Context(t), "n")
		must(t, err)
		must(t, h.Release(t.Context()))
	}
}

// Sessions that rest make way for those of another TTL.
func TestSessionsOfManyTTLs(t *testing.T) {
	t.Parallel()
	s := databaseFor(t)
	st, other := storeOn(t, s.URL(), Options{}), lockerOn(t, s.URL(), Options{})
	l, err := lock.New(st)
	must(t, err)
	for ttl := 30 * time.Second; ttl < 33*time.Second; ttl += time.Second {
		var held []*lock.Handle
		var waiters []<-chan *lock.Handle
		for i := range defaultMaxWaiters {
			h, err := other.Acquire(expect.Context(t), fmt.Sprint(i))
			must(t, err)
			held = append(held, h)
			waiters = append(waiters, acquireInBackground(t, l, fmt.Sprint(i), lock.TTL(ttl)))
		}
		for i, h := range held {
			waitsFor(t, poolOf(t, s.URL()), fmt.Sprint(i), 2)
			must(t, h.Release(t.Context()))
			must(t, next(t, "a waiter", waiters[i]).Release(t.Context()))
		}
		ttls := int(ttl/time.Second) - 29
		within(t, 2*time.Second, "one session for each waiter and TTL at most", func() bool { return len(st.pool.all()) <= defaultMaxWaiters+ttls })
	}
}
