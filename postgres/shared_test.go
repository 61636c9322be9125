package postgres

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// A reader cannot overtake a waiting writer, even on a session that already has the lock.
func TestReadersWaitBehindAWriter(t *testing.T) {
	t.Parallel()
	s := databaseFor(t)
	reader, writer := lockerOn(t, s.URL(), Options{}), lockerOn(t, s.URL(), Options{})
	h, err := reader.Acquire(expect.Context(t), "n", lock.Shared())
	must(t, err)
	beside, err := reader.TryAcquire(t.Context(), "n", lock.Shared())
	must(t, err)
	must(t, beside.Release(t.Context()))
	waiter := acquireInBackground(t, writer, "n")
	waitsFor(t, poolOf(t, s.URL()), "n", 2)
	for end := time.Now().Add(5 * slice); time.Now().Before(end); { // the writer keeps its place meanwhile
		for _, l := range []lock.Locker{reader, writer} {
			if h, err := l.TryAcquire(t.Context(), "n", lock.Shared()); !errors.Is(err, lock.ErrHeld) {
				t.Fatalf("a reader who comes after a writer: %v, %v", h, err)
			}
		}
	}
	must(t, h.Release(t.Context()))
	must(t, next(t, "the writer", waiter).Release(t.Context()))
}

// The readers of a Locker that wait for one name need only one session, and get the lock
// together.
func TestReadersWaitTogether(t *testing.T) {
	t.Parallel()
	s := databaseFor(t)
	l, st := withStore(t, s.URL(), lock.TTL(ttl))
	writer := lockerOn(t, s.URL(), Options{})
	h, err := writer.Acquire(expect.Context(t), "n")
	must(t, err)
	var readers []<-chan *lock.Handle
	for range 3 * defaultMaxWaiters {
		readers = append(readers, acquireInBackground(t, l, "n", lock.Shared()))
	}
	waitsFor(t, poolOf(t, s.URL()), "n", 2)
	awaitWaiting(t, st, len(readers))
	must(t, h.Release(t.Context()))
	var all []*lock.Handle
	for _, r := range readers {
		all = append(all, next(t, "a reader, while the others read", r))
	}
	time.Sleep(ttl + ttl/2)
	for i, h := range all {
		if _, err := writer.TryAcquire(t.Context(), "n"); !errors.Is(err, lock.ErrHeld) {
			t.Fatalf("a writer beside %d readers: %v", len(all)-i, err)
		}
		must(t, h.Release(t.Context()))
	}
	h, err = writer.TryAcquire(t.Context(), "n")
	must(t, err)
	must(t, h.Release(t.Context()))
}

// One reader's failed statement or wait does not affect the other readers on the session.
func TestReadersOnOneSession(t *testing.T) {
	t.Parallel()
	s := databaseFor(t)
	p, url := via(t, s)
	admin, st, other := poolOf(t, s.URL()), storeOn(t, url, Options{}), storeOn(t, s.URL(), Options{})
	claim := func(st *store) *expect.Claim {
		c := expect.NewClaim(st, "n")
		c.Others = driver.Any
		return c
	}
	stays := claim(st)
	must(t, stays.Take(t.Context()))
	for _, op := range []string{"take", "free"} {
		c := claim(st)
		if op == "free" {
			must(t, c.Take(t.Context()))
		}
		p.SetMode(faultproxy.HoldReplies)
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		ask := c.Take
		if op == "free" {
			ask = c.Free
		}
		if err := ask(ctx); !errors.Is(err, driver.ErrUnavailable) {
			t.Errorf("a %s without an answer: %v", op, err)
		}
		cancel()
		_ = c.Free(t.Context())
		p.SetMode(faultproxy.Pass)
		within(t, 15*time.Second, "the "+op+" has its answer", func() bool { return c.Free(t.Context()) == nil })
		if err := expect.NewClaim(other, "n").Take(t.Context()); !errors.Is(err, expect.ErrHeld) {
			t.Errorf("a writer beside the reader who stays, after the %s of another: %v", op, err)
		}
	}
	must(t, stays.Renew(t.Context()))
	expect.Free(t, stays)
	waitsFor(t, admin, "n", 0)
}

// A transaction gets its turn even if readers always overlap, and each holds the lock for
// longer than a statement waits.
func TestTransactionBesideReaders(t *testing.T) {
	t.Parallel()
	s := databaseFor(t)
	admin := poolOf(t, s.URL())
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	var reading sync.WaitGroup
	defer reading.Wait()
	defer cancel()
	var reads atomic.Int64
	read := func(context.Context, *lock.Handle) error { reads.Add(1); time.Sleep(3 * slice); return nil }
	for i := range 3 {
		l := lockerOn(t, s.URL(), Options{})
		reading.Go(func() {
			time.Sleep(time.Duration(i) * slice)
			for ctx.Err() == nil {
				_ = lock.Do(ctx, l, "n", read, lock.Shared())
			}
		})
	}
	within(t, 15*time.Second, "a reader has begun its second read", func() bool { return reads.Load() > 3 })
	for i := range 3 {
		tx, err := admin.Begin(ctx)
		must(t, err)
		if err := InTx(ctx, tx, "", "n"); err != nil {
			t.Fatal(fmt.Errorf("transaction %d waited in vain: %w", i, err))
		}
		must(t, tx.Commit(ctx))
	}
}

// A waiting writer keeps its place before the readers from one statement to the next, and
// leaves it when it is given up.
func TestPlaceInLineIsKept(t *testing.T) {
	t.Parallel()
	s := databaseFor(t)
	admin, st, other := poolOf(t, s.URL()), storeOn(t, s.URL(), Options{}), storeOn(t, s.URL(), Options{})
	reader, late := expect.NewClaim(other, "n"), expect.NewClaim(other, "n")
	reader.Others, late.Others = driver.Any, driver.Any
	must(t, reader.Take(t.Context()))
	writer := expect.NewClaim(st, "n")
	writer.Queue = true
	if err := writer.Take(t.Context()); !errors.Is(err, expect.ErrHeld) {
		t.Fatalf("a writer beside a reader: %v", err)
	}
	for range 3 {
		ctx, cancel := context.WithCancel(t.Context())
		waited := make(chan struct{})
		go func() { defer close(waited); st.Wait(ctx, &writer.Claim) }()
		waitsFor(t, admin, "n", 2)
		cancel()
		<-waited
		time.Sleep(2 * slice) // its last statement is over
		if err := late.Take(t.Context()); !errors.Is(err, expect.ErrHeld) {
			t.Fatalf("a reader passed a writer between two waits: %v", err)
		}
		if err := writer.Take(t.Context()); !errors.Is(err, expect.ErrHeld) || writer.State != driver.Queued {
			t.Fatalf("a writer that has its place: %v, state %d", err, writer.State)
		}
	}
	within(t, 15*time.Second, "the writer has left", func() bool { return writer.Free(t.Context()) == nil })
	must(t, late.Take(t.Context()))
	expect.Free(t, late)
	expect.Free(t, reader)
	waitsFor(t, admin, "n", 0)
}
