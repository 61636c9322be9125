package apitest

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/stores/memstore"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
)

// withoutOptions is a wrapper that drops the options of Acquire.
type withoutOptions struct{ wrapper }

func (w withoutOptions) Acquire(ctx context.Context, name string, _ ...lock.Option) (*lock.Handle, error) {
	return w.Locker.Acquire(ctx, name)
}

// testBareAndWrapped runs test with a Locker on s, and with a wrapper of one.
func testBareAndWrapped(t *testing.T, test func(t *testing.T, s *distantStore, l lock.Locker)) {
	t.Helper()
	for name, wrap := range map[string]func(lock.Locker) lock.Locker{
		"bare":    func(l lock.Locker) lock.Locker { return l },
		"wrapped": func(l lock.Locker) lock.Locker { return withoutOptions{wrapper{l}} },
	} {
		t.Run(name, func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) {
				s := distant(memstore.New())
				test(t, s, wrap(lockerOn(t, s)))
			})
		})
	}
}

// startCart calls DoAll in the background.
func startCart(t *testing.T, l lock.Locker, names ...string) <-chan error {
	t.Helper()
	done := make(chan error, 1)
	go func() {
		done <- lock.DoAll(expect.Context(t), l, names, func(context.Context, lock.Handles) error { return nil })
	}()
	return done
}

// The second cart waits behind the first one in the Locker, and not at the store.
func TestDoAll_StuckName_BlocksNoOther(t *testing.T) {
	testBareAndWrapped(t, func(t *testing.T, s *distantStore, l lock.Locker) {
		for _, names := range [][]string{{"a", "stuck"}, {"a", "b", "stuck", "z"}, {"stuck", "z"}} {
			others := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return name == "stuck" })
			holdFor(t, inMemory(t, s.Store), "stuck", time.Minute)
			var carts []<-chan error
			for range 2 {
				carts = append(carts, startCart(t, l, names...))
				time.Sleep(5 * roundTrip)
				wantAllFree(t, s.Store, others...)
			}
			for _, done := range carts {
				expect.OK(t, <-done)
			}
		}
	})
}

func TestDoAll_StoreIsSilentForOneName_BlocksNoOtherForLong(t *testing.T) {
	testBareAndWrapped(t, func(t *testing.T, s *distantStore, l lock.Locker) {
		for _, names := range [][]string{{"a", "silent"}, {"a", "b", "silent", "z"}} {
			s.silentFor(20*time.Second, "silent")
			done := startCart(t, l, names...)
			time.Sleep(700 * time.Millisecond)
			wantAllFree(t, s.Store, "a", "b", "z")
			expect.OK(t, <-done)
		}
	})
}

func TestDoAll_SlowStore_KeepsItsLocks(t *testing.T) {
	testBareAndWrapped(t, func(t *testing.T, s *distantStore, l lock.Locker) {
		s.before = func(context.Context, *driver.Claim) bool { time.Sleep(time.Second); return true }
		expect.OK(t, <-startCart(t, l, "a", "b", "c"))
		if n := s.takes.Load(); n != 3 {
			t.Errorf("%d requests for 3 free names", n)
		}
	})
}

// keepBusy makes two callers take turns with the name, so that it is never free. A holder keeps it for
// as long as hold says.
func keepBusy(t *testing.T, s *memstore.Store, name string, hold func() time.Duration) (stop func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	var callers sync.WaitGroup
	for range 2 {
		l := inMemory(t, s)
		callers.Go(func() {
			for ctx.Err() == nil {
				_ = lock.Do(ctx, l, name, func(context.Context, *lock.Handle) error { time.Sleep(hold()); return nil })
			}
		})
	}
	return func() {
		cancel()
		callers.Wait()
	}
}

func TestDoAll_NamesAreNeverFree_GetsItsTurn(t *testing.T) {
	const hold = 100 * time.Millisecond
	testBareAndWrapped(t, func(t *testing.T, s *distantStore, l lock.Locker) {
		names := numberedNames(5)
		for _, name := range names {
			defer keepBusy(t, s.Store, name, func() time.Duration { return hold })()
		}
		time.Sleep(hold / 3)
		began := time.Now()
		expect.OK(t, <-startCart(t, l, names...))
		wantElapsed(t, began, hold, time.Duration(2*len(names))*(2*hold+2*roundTrip))
	})
}

// The cart has had both names, and keeps the first while it waits for the second.
func TestDoAll_HolderGetsStuckDuringTheOrderedWait_BlocksNoOtherForLong(t *testing.T) {
	const hold = 100 * time.Millisecond
	testBareAndWrapped(t, func(t *testing.T, s *distantStore, l lock.Locker) {
		var mu sync.Mutex
		takes := map[string]map[string]bool{"a": {}, "b": {}} // the cart's claims
		s.before = func(_ context.Context, c *driver.Claim) bool {
			mu.Lock()
			defer mu.Unlock()
			takes[c.Name][c.ID] = true
			return true
		}
		defer keepBusy(t, s.Store, "a", func() time.Duration { return hold })()
		stopB := keepBusy(t, s.Store, "b", func() time.Duration {
			mu.Lock()
			defer mu.Unlock()
			if isSecondWait := len(takes["b"]) == 2; isSecondWait {
				return time.Minute
			}
			return hold
		})
		time.Sleep(hold / 3)
		done := startCart(t, l, "a", "b")
		rival := inMemory(t, s.Store)
		time.Sleep(time.Second)
		wantMatch(t, lock.Do(t.Context(), rival, "a", noWork, lock.MaxWait(3*hold)), lock.ErrHeld)
		time.Sleep(time.Second)
		expect.OK(t, lock.Do(t.Context(), rival, "a", noWork, lock.MaxWait(3*hold)))
		stopB()
		expect.OK(t, <-done)
	})
}

func TestDoAll_StuckName_ErrorNamesIt(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		s := memstore.New()
		l := lockerOn(t, distant(s), lock.MaxWait(time.Second))
		holdFor(t, inMemory(t, s), "stuck", time.Minute)
		for _, done := range []<-chan error{startCart(t, l, "a", "stuck"), startCart(t, l, "a", "b", "stuck")} {
			if held, ok := errors.AsType[*lock.HeldError](<-done); !ok || held.Name != "stuck" {
				t.Errorf("got %v, want the stuck name", held)
			}
		}
	})
}

// The Handle keeps the values of the ctx with which All has acquired it.
func TestAll_LaterWaitWithALocksContext_KeepsAll(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		s := memstore.New()
		l := inMemory(t, s)
		hs, err := lock.All(t.Context(), l, []string{"a", "b"})
		expect.OK(t, err)
		holdFor(t, inMemory(t, s), "c", time.Second)
		expect.OK(t, lock.Do(hs[1].Context(), l, "c", noWork))
		expect.OK(t, hs.Err())
	})
}
