package postgres

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func numbered(prefix string, n int) (names []string) {
	for i := range n {
		names = append(names, fmt.Sprint(prefix, i))
	}
	return names
}

// The server's lock table has 400 entries, of which Lockers use half.
func TestDoAll_LockTableIsFull_WaitsOnlyIfTheCartCanFit(t *testing.T) {
	t.Parallel()
	url := own(t, "max_locks_per_transaction=10", "max_connections=40").URL()
	l, err := lock.Fenced(openURL(t, url), lock.FencingVolatile)
	must(t, err)
	nothing := func(context.Context, map[string]lock.Token) error { return nil }

	err = l.DoAll(expect.Context(t), numbered("huge", 600), nothing)
	if !errors.Is(err, lock.ErrUnsupported) || errors.Is(err, lock.ErrUnavailable) || !strings.Contains(err.Error(), "room for 200: raise max_locks_per_transaction") {
		t.Fatalf("a cart that can never fit: %v", err)
	}

	other, err := lock.All(expect.Context(t), openURL(t, url), numbered("other", 150))
	must(t, err)
	if err := l.DoAll(expect.Context(t), numbered("large", 150), nothing, lock.MaxWait(500*time.Millisecond)); !errors.Is(err, lock.ErrUnavailable) {
		t.Errorf("a cart that does not fit now: %v", err)
	}
	must(t, other.Release(t.Context()))
	must(t, l.DoAll(expect.Context(t), numbered("large", 150), nothing))
}

// The table has 6,400 entries, as by default. Each Locker has just released a batch of its own.
func TestTryAcquire_TenLockersAtOnce_StopAtHalfOfTheLockTable(t *testing.T) {
	t.Parallel()
	const half, slack = 3200, 10 * 32 // see maxQuota
	url := own(t, "max_locks_per_transaction=64", "max_connections=100").URL()
	var lockers []lock.Locker
	for range 10 {
		lockers = append(lockers, openURL(t, url))
	}
	var mu sync.Mutex
	var held []*lock.Handle
	var all sync.WaitGroup
	for i, l := range lockers {
		earlier, err := lock.All(expect.Context(t), l, numbered(fmt.Sprint("earlier ", i, " "), 500))
		must(t, err)
		must(t, earlier.Release(t.Context()))
	}
	for i, l := range lockers {
		for _, name := range numbered(fmt.Sprint(i, " "), 1500) {
			all.Go(func() {
				if h, err := l.TryAcquire(t.Context(), name); err == nil {
					mu.Lock()
					defer mu.Unlock()
					held = append(held, h)
				} else if !errors.Is(err, lock.ErrUnavailable) {
					t.Error(err)
				}
			})
		}
	}
	all.Wait()
	if len(held) < half/4 || len(held) > half+slack {
		t.Errorf("%d locks are held, want about %d", len(held), half)
	}
}

// Each cart fits alone. If all kept what they have, none would get the rest.
func TestAll_CartsFillTheLockTableTogether_EachSucceeds(t *testing.T) {
	t.Parallel()
	url := own(t, "max_locks_per_transaction=32", "max_connections=50").URL()
	var all sync.WaitGroup
	for i := range 3 {
		l := openURL(t, url)
		all.Go(func() {
			for range 3 {
				hs, err := lock.All(expect.Context(t), l, numbered(fmt.Sprint(i, " "), 700))
				if err != nil {
					t.Error(err)
					return
				}
				if err := hs.Release(t.Context()); err != nil {
					t.Error(err)
				}
			}
		})
	}
	all.Wait()
}
