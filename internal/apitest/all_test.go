package apitest

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/stores/memstore"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
)

func inMemory(t *testing.T, s *memstore.Store) lock.Locker {
	t.Helper()
	l, err := lock.New(s)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	return l
}

// TestAllInAnyOrder: callers with the same names in opposite orders never wait for
// each other in a circle, and each has all of them or none.
func TestAllInAnyOrder(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		s := memstore.New()
		names := strings.Split("a b c d e f g h i j", " ")
		backwards := slices.Clone(names)
		slices.Reverse(backwards)
		inside := 0 // under the locks and nothing else
		var wg sync.WaitGroup
		for _, order := range [][]string{names, backwards, names, backwards} {
			l := inMemory(t, s)
			wg.Go(func() {
				for range 50 {
					ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
					hs, err := lock.All(ctx, l, order)
					if err != nil {
						t.Error(err)
						cancel()
						return
					}
					for i, h := range hs {
						if token, ok := h.Token(); h.Name() != order[i] || !ok || token == 0 {
							t.Errorf("handle %d is that of %q with token %d, want %q", i, h.Name(), token, order[i])
						}
					}
					inside++
					time.Sleep(time.Millisecond)
					if inside != 1 || hs.Err() != nil {
						t.Errorf("%d callers have all locks: %v", inside, hs.Err())
					}
					inside--
					if err := hs.Release(ctx); err != nil {
						t.Error(err)
					}
					cancel()
				}
			})
		}
		wg.Wait()
	})
}

// TestAllOrNone: who cannot have one gives back the others, and says how long it
// waited for all together.
func TestAllOrNone(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		l := inMemory(t, memstore.New())
		c, err := l.Acquire(t.Context(), "c", lock.Owner("somebody"))
		if err != nil {
			t.Fatal(err)
		}
		b, err := l.Acquire(t.Context(), "b")
		if err != nil {
			t.Fatal(err)
		}
		time.AfterFunc(2*time.Second, func() { _ = b.Release(context.Background()) })
		began := time.Now()
		hs, err := lock.All(t.Context(), l, []string{"c", "b", "a"}, lock.MaxWait(3*time.Second))
		if hs != nil || !errors.Is(err, lock.ErrHeld) || errors.Is(err, context.DeadlineExceeded) ||
			!strings.Contains(err.Error(), `acquire "c" on memory: waited 3s: held by somebody`) || time.Since(began) != 3*time.Second {
			t.Errorf("%v after %v, want that it waited 3s and c is held", err, time.Since(began))
		}
		for _, name := range []string{"a", "b"} {
			h, err := l.TryAcquire(t.Context(), name)
			if err != nil {
				t.Errorf("%s was not given back: %v", name, err)
			}
			_ = h.Release(t.Context())
		}
		_ = c.Release(t.Context())
	})
}

// The first lock never lasts until the second is granted, and no time goes into waiting for a holder.
func TestAll_KeepsStartingOver_FailsAfterMaxWait(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		l := slow{inMemory(t, memstore.New())}
		_, err := lock.All(t.Context(), l, []string{"a", "b"}, lock.MaxHold(time.Second/2), lock.MaxWait(5*time.Second))
		if !errors.Is(err, lock.ErrUnavailable) || errors.Is(err, lock.ErrLost) || !strings.Contains(err.Error(), "waited 5s") {
			t.Errorf("%v, want ErrUnavailable after 5s", err)
		}
	})
}

// slow is a Locker whose Acquire takes a second.
type slow struct{ lock.Locker }

func (s slow) Acquire(ctx context.Context, name string, opts ...lock.Option) (*lock.Handle, error) {
	defer time.Sleep(time.Second)
	return s.Locker.Acquire(ctx, name, opts...)
}

// TestAllLosesOne: a lock that is lost while the next is requested is taken again;
// when all are held, the loss of one is that of all.
func TestAllLosesOne(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		s := memstore.New()
		l := lockerOn(t, distant(s))
		time.AfterFunc(roundTrip+time.Millisecond, func() {
			if !s.Break("a") {
				t.Error("a is not held while All requests b")
			}
		})
		hs, err := lock.All(t.Context(), l, []string{"a", "b"})
		if err != nil || hs.Err() != nil {
			t.Fatalf("All: %v, Err: %v", err, hs.Err())
		}
		ctx, cancel := hs.Join(t.Context())
		defer cancel()
		s.Break("b")
		synctest.Wait()
		if cause := context.Cause(ctx); !errors.Is(cause, lock.ErrLost) || !errors.Is(hs.Err(), lock.ErrLost) {
			t.Errorf("after the loss of b: %v, Err %v, want ErrLost", cause, hs.Err())
		}
		if err := hs.Release(t.Context()); !errors.Is(err, lock.ErrLost) {
			t.Errorf("Release: %v, want ErrLost", err)
		}
		if h, err := l.TryAcquire(t.Context(), "a"); err != nil {
			t.Errorf("a was not released: %v", err)
		} else {
			_ = h.Release(t.Context())
		}
	})
}

func TestAllRefuses(t *testing.T) {
	l := inMemory(t, memstore.New())
	for says, names := range map[string][]string{
		`duplicate name "a"`: {"a", "b", "a"},
		"no names":           nil,
		"empty name":         {"a", ""},
	} {
		if _, err := lock.All(expect.Context(t), l, names); !errors.Is(err, lock.ErrInvalid) || !strings.Contains(err.Error(), says) {
			t.Errorf("All of %q: %v, want %s", names, err, says)
		}
	}
	if _, err := lock.All(expect.Context(t), l, []string{"a"}, lock.TTL(1)); !errors.Is(err, lock.ErrInvalid) {
		t.Errorf("a bad TTL: %v", err)
	}
	var none lock.Handles
	if !errors.Is(none.Err(), lock.ErrReleased) || !errors.Is(none.Release(t.Context()), lock.ErrReleased) {
		t.Errorf("no Handles: %v", none.Err())
	}
	ctx, cancel := none.Join(t.Context())
	defer cancel()
	if ctx.Err() == nil {
		t.Error("the Context of no Handles has not ended")
	}
}

// TestMaxWait: it ends the wait, not the work.
func TestMaxWait(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		l := inMemory(t, memstore.New())
		err := lock.Do(t.Context(), l, "n", func(ctx context.Context, _ *lock.Handle) error {
			began := time.Now()
			_, err := l.Acquire(t.Context(), "n", lock.MaxWait(1500*time.Millisecond))
			if !errors.Is(err, lock.ErrHeld) || errors.Is(err, context.DeadlineExceeded) ||
				!strings.Contains(err.Error(), "waited 1.5s: held by") || time.Since(began) != 1500*time.Millisecond {
				t.Errorf("%v after %v, want that it waited 1.5s", err, time.Since(began))
			}
			short, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			if _, err := l.Acquire(short, "n", lock.MaxWait(time.Minute)); !errors.Is(err, context.DeadlineExceeded) || strings.Contains(err.Error(), "waited") {
				t.Errorf("%v, want that ctx ended the wait", err)
			}
			time.Sleep(time.Hour)
			return ctx.Err()
		}, lock.MaxWait(time.Second))
		if err != nil {
			t.Errorf("the work under it: %v", err)
		}
	})
}

// What All gives back, nobody has worked under, so MinHold keeps nobody out.
func TestAllGivesBackWithoutMinHold(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		l, _ := lock.New(memstore.New())
		defer l.Close()
		b, _ := l.Acquire(t.Context(), "b")
		defer b.Release(t.Context())
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := lock.All(ctx, l, []string{"a", "b"}, lock.MinHold(time.Hour)); err == nil {
			t.Fatal("has both")
		}
		time.Sleep(time.Minute)
		if _, err := l.TryAcquire(t.Context(), "a"); err != nil {
			t.Errorf("nobody worked under a: %v", err)
		}
	})
}

func TestMinHoldWithoutRenewal(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		l, _ := lock.New(memstore.New())
		defer l.Close()
		h, _ := l.Acquire(t.Context(), "a", lock.NoRenew(), lock.TTL(10*time.Second), lock.MinHold(time.Minute))
		time.Sleep(20 * time.Second)
		h.Release(t.Context())
		if _, err := l.TryAcquire(t.Context(), "a"); !errors.Is(err, lock.ErrHeld) {
			t.Errorf("free after 20 s: %v", err)
		}
	})
}

// TestAllGivesBackWhatIsLost: the loss of a lock frees it while All gives it back.
func TestAllGivesBackWhatIsLost(t *testing.T) {
	for range 300 {
		s := memstore.New()
		b, err := inMemory(t, s).Acquire(expect.Context(t), "b")
		if err != nil {
			t.Fatal(err)
		}
		breakFirst := sync.OnceFunc(func() {
			go func() {
				s.Break("a")
				_ = b.Release(context.Background())
			}()
		})
		l, err := lock.New(s, lock.Observe(func(_ context.Context, e lock.Event) {
			if e.Kind == lock.EventCall && e.Name == "b" {
				breakFirst()
			}
		}))
		expect.OK(t, err)
		t.Cleanup(func() { l.Close() })
		hs, err := lock.All(expect.Context(t), l, []string{"a", "b"}, lock.MinHold(time.Millisecond))
		if err != nil {
			t.Fatal(err)
		}
		_ = hs.Release(t.Context())
	}
}
