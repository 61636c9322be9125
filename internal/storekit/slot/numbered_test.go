package slot_test

import (
	"context"
	"errors"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/storekit/slot"
	"github.com/interlock-go/lock/internal/stores/memstore"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// store has numbered slots over locks in memory.
type store struct {
	*memstore.Store
	slots    slot.Numbered
	noShared bool
	lossy    atomic.Bool // it loses some requests and answers
	takes    atomic.Int64
	waits    atomic.Int64
}

func (s *store) Traits() driver.Traits {
	t := s.Store.Traits()
	t.NumberedSlots, t.Shared, t.Batch, t.Calls = true, !s.noShared, 4, 2
	return t
}

func (s *store) Wait(ctx context.Context, c *driver.Claim) {
	s.waits.Add(1)
	if !s.slots.Wait(ctx, s, c) {
		s.Store.Wait(ctx, c)
	}
}

func (s *store) Do(ctx context.Context, claims []*driver.Claim) {
	if s.slots.Do(ctx, s, claims) {
		return
	}
	lose := func() bool { return s.lossy.Load() && rand.IntN(20) == 0 }
	for i, c := range claims {
		if c.Op == driver.Take {
			s.takes.Add(1)
		}
		if !lose() {
			s.Store.Do(ctx, claims[i:i+1])
		}
		if lose() {
			c.Answer = driver.Answer{}
		}
	}
}

func open(t *testing.T, s *store) lock.Locker {
	l, err := lock.New(s, lock.TTL(time.Hour), lock.MaxWait(time.Minute))
	expect.OK(t, err)
	t.Cleanup(func() { l.Close() })
	return l
}

// awaitEntries waits until the store has n holders of any kind.
func awaitEntries(t *testing.T, locks *memstore.Store, n int) {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(5 * time.Millisecond) {
		var names []string
		for e := range locks.List(t.Context(), "") {
			names = append(names, strings.TrimRight(e.Name, "."))
		}
		if len(names) == n {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("the store has %q, want %d entries", names, n)
		}
	}
}

func TestNames(t *testing.T) {
	if got, want := slot.Name("pool", 12), "pool:slot:12"+strings.Repeat(".", 501); got != want {
		t.Errorf("Name is %q, want %q", got, want)
	}
	for _, name := range []string{"a", "a.", "a:slot:1", "a:slot", slot.Name("a", 1)[:lock.MaxNameLen]} {
		derived := slot.Name(name, 1)
		if len(derived) <= lock.MaxNameLen || slot.IsInternal(name) || slot.Base(derived) != name || slot.Base(name) != name {
			t.Errorf("%q has the slot %q, whose base is %q", name, derived, slot.Base(derived))
		}
	}
}

func TestLostRequestsLeaveNothing(t *testing.T) {
	for _, noShared := range []bool{false, true} {
		locks := memstore.New()
		var inUse [3]atomic.Int32
		use := func(l lock.Locker) {
			n, acquire := len(inUse), l.Acquire
			if rand.IntN(6) == 0 {
				n = 1
			}
			if rand.IntN(4) == 0 {
				acquire = l.TryAcquire
			}
			h, err := acquire(t.Context(), "pool", lock.Slots(n), lock.MaxWait(time.Millisecond+rand.N(100*time.Millisecond)))
			if err != nil {
				return
			}
			defer h.Release(t.Context())
			for i := range inUse {
				if i == h.Slot() || n == 1 && !noShared {
					if inUse[i].Add(1) > 1 {
						t.Errorf("slot %d has two holders", i)
					}
					defer inUse[i].Add(-1)
				}
			}
			h.Confirm(t.Context())
			time.Sleep(rand.N(5 * time.Millisecond))
		}
		var workers sync.WaitGroup
		for range 3 {
			s := &store{Store: locks, noShared: noShared}
			s.lossy.Store(true)
			l := open(t, s)
			for range 3 {
				workers.Go(func() {
					for range 30 {
						use(l)
					}
				})
			}
		}
		workers.Wait()
		awaitEntries(t, locks, 0)
	}
}

func TestLargestSemaphore(t *testing.T) {
	s := &store{Store: memstore.New(), noShared: true}
	l, all := open(t, s), lock.Slots(driver.MaxNumberedSlots)
	for i := range driver.MaxNumberedSlots {
		_, err := l.TryAcquire(t.Context(), "pool", all)
		expect.OK(t, err)
		if takes := s.takes.Load(); i == driver.MaxNumberedSlots/2 && takes > 3*int64(i) {
			t.Errorf("%d slots took %d requests", i, takes)
		}
	}
	if _, err := l.TryAcquire(t.Context(), "pool", all); !errors.Is(err, lock.ErrHeld) {
		t.Errorf("a full semaphore: %v, want ErrHeld", err)
	}
	if _, err := l.Acquire(expect.Context(t), "pool", lock.Slots(driver.MaxNumberedSlots+1)); !errors.Is(err, lock.ErrUnsupported) {
		t.Errorf("too many slots: %v, want ErrUnsupported", err)
	}
}

func TestSlotIsLostWithEitherLock(t *testing.T) {
	for _, name := range []string{"pool", slot.Name("pool", 0)} {
		s := &store{Store: memstore.New()}
		h, err := open(t, s).Acquire(expect.Context(t), "pool", lock.Slots(2))
		expect.OK(t, err)
		s.Break(name)
		if !errors.Is(h.Err(), lock.ErrLost) {
			t.Errorf("Err is %v, want ErrLost", h.Err())
		}
		awaitEntries(t, s.Store, 0)
	}
}

func TestFirstWaiterDoesNotBlockOthers(t *testing.T) {
	locks := memstore.New()
	var latest *store
	acquire := func(n int, opts ...lock.Option) <-chan error {
		latest = &store{Store: locks, noShared: true}
		l, done := open(t, latest), make(chan error, 1)
		go func() {
			_, err := l.Acquire(expect.Context(t), "pool", append(opts, lock.Slots(n))...)
			done <- err
		}()
		return done
	}
	for range 3 {
		expect.OK(t, <-acquire(3))
	}
	acquire(2, lock.MaxWait(time.Hour)) // gets the gate, and has no use for slot 2
	awaitEntries(t, locks, 4)
	second := acquire(3)
	expect.Within(t, time.Minute, "the second waits for the gate", func() bool { return latest.waits.Load() > 0 })
	locks.Break(slot.Name("pool", 2))
	expect.OK(t, <-second)
}

func TestOrdinaryLocksAllocateNothing(t *testing.T) {
	s, claims := &store{}, []*driver.Claim{{}, {Others: driver.Any}}
	if n := testing.AllocsPerRun(1000, func() { s.slots.Do(t.Context(), s, claims) }); n != 0 {
		t.Errorf("%v allocations", n)
	}
}
