package apitest

import (
	"context"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/config"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/contract"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
	"github.com/interlock-go/lock/locktest"
)

func TestCheck_FiftyLockersAtOnce_PassUnseen(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		var events atomic.Int64
		count := lock.Observe(func(context.Context, lock.Event) { events.Add(1) })
		l := locktest.New(t)
		l.Delay(time.Second)
		var pods sync.WaitGroup
		for range 50 {
			pod := l.Another(count, lock.MinHold(time.Hour), lock.Slots(2)) // defaults that a probe must not follow
			pods.Go(func() {
				for range 10 {
					wantErr(t, "Check", lock.Check(t.Context(), pod))
				}
			})
		}
		for range 20 {
			for e, err := range lock.List(t.Context(), l, "") {
				t.Errorf("List has %+v, %v", e, err)
			}
		}
		pods.Wait()
		synctest.Wait()
		if events.Load() > 0 {
			t.Errorf("Observers were told of %d events", events.Load())
		}
		for n := range contract.CheckNames {
			wantErr(t, "a probe's name", lock.TryDo(t.Context(), l, contract.CheckName(n), noWork))
		}
	})
}

// MinIO makes the writers of one object wait for each other, and fifty of them wait for seconds.
func TestCheck_NewLockers_BeginOnSeveralOfAFewNames(t *testing.T) {
	lockers := map[string]int{}
	for range 100 {
		virtualtime.Test(t, func(t *testing.T) {
			s := newFake()
			l, _ := on(t, s)
			wantErr(t, "Check", lock.Check(t.Context(), l))
			lockers[s.requests[0].Name]++
		})
	}
	if len(lockers) < 8 || len(lockers) > 16 {
		t.Errorf("got these Lockers for each name: %v, want 8 to 16 names", lockers)
	}
}

func TestCheck_ConcurrentCalls_ShareAProbeThatBeganAfterThem(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		var full atomic.Bool
		s := newFake()
		s.acquire = func(context.Context, *driver.Claim) error {
			wasFull := full.Load()
			if time.Sleep(10 * time.Millisecond); wasFull {
				return lock.ErrUnavailable
			}
			return nil
		}
		l, _ := on(t, s, lock.WithToken())
		for _, want := range []error{lock.ErrUnavailable, nil} {
			var calls sync.WaitGroup
			calls.Go(func() { lock.Check(t.Context(), l) })
			synctest.Wait()
			full.Store(want != nil)
			for range 500 {
				calls.Go(func() {
					if err := lock.Check(t.Context(), l); !errors.Is(err, want) {
						t.Errorf("got %v, want %v", err, want)
					}
				})
			}
			calls.Wait()
		}
		if len(s.requests) != 4 {
			t.Errorf("1,002 calls took %d locks, want 4", len(s.requests))
		}
		for _, c := range s.requests {
			if c.Name != s.requests[0].Name || !c.Fenced {
				t.Errorf("got the claim %+v, want one name, with a token", c)
			}
		}
	})
}

func TestCheck_StoreFails_ReturnsItsError(t *testing.T) {
	for name, c := range map[string]struct {
		acquire, release, want error
	}{
		"no writes":          {acquire: lock.ErrUnavailable, want: lock.ErrUnavailable},
		"no right":           {acquire: lock.ErrRefused, want: lock.ErrRefused},
		"every name is held": {acquire: &lock.HeldError{}, want: lock.ErrUnavailable},
		"no right to free":   {release: lock.ErrRefused, want: lock.ErrRefused},
		"the lock vanishes":  {release: lock.ErrLost, want: lock.ErrUnavailable},
	} {
		virtualtime.Test(t, func(t *testing.T) {
			s := newFake()
			s.acquire = func(context.Context, *driver.Claim) error { return c.acquire }
			var releases atomic.Int64
			s.release = func(context.Context) error {
				if releases.Add(1) > 1 {
					return nil
				}
				return c.release
			}
			l, _ := on(t, s)
			err := lock.Check(t.Context(), l)
			if !errors.Is(err, c.want) || errors.Is(err, lock.ErrHeld) || errors.Is(err, lock.ErrLost) {
				t.Errorf("%s: got %v, want only %v", name, err, c.want)
			}
		})
	}
}

func TestCheck_SilentStore_EndsWithCtxAndRecovers(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		l := locktest.New(t)
		l.Delay(time.Hour)
		began := time.Now()
		var calls sync.WaitGroup
		for range 3 {
			calls.Go(func() {
				ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
				defer cancel()
				wantErr(t, "Check", lock.Check(ctx, l), lock.ErrUnavailable, context.DeadlineExceeded)
			})
		}
		calls.Wait()
		wantElapsed(t, began, 500*time.Millisecond, 600*time.Millisecond)
		l.Delay(0)
		wantErr(t, "Check", lock.Check(t.Context(), l))
	})
}

func TestCheck_BadInputOrClosed_IsRefused(t *testing.T) {
	l, ctx := locktest.New(t), expect.Context(t)
	var none context.Context
	wantErr(t, "no Context", lock.Check(none, l), lock.ErrInvalid)
	wantErr(t, "no Locker", lock.Check(ctx, nil), lock.ErrInvalid)
	wantErr(t, "no Set", (*config.Set)(nil).Check(ctx), lock.ErrInvalid)
	wantErr(t, "no Unwrap", lock.Check(ctx, struct{ lock.Locker }{l}), lock.ErrUnsupported)
	expect.OK(t, l.Close())
	wantErr(t, "closed", lock.Check(ctx, l), lock.ErrClosed)
}

func TestSetCheck_StoreIsDownAtStart_NamesTheEntryOnce(t *testing.T) {
	for _, answer := range []*openAnswer{serverDown, serverSilent} {
		testLate(t, func(t *testing.T, s *lateServer) {
			s.answer.Store(answer)
			set, err := config.Config{Lockers: map[string]config.Entry{
				"cache": {URL: config.Secret(s.scheme + "://"), Purpose: config.Efficiency, StartIfDown: true},
				"stock": {URL: "memory://check", Purpose: config.Correctness, Fencing: lock.FencingVolatile},
			}}.Open(t.Context())
			expect.OK(t, err)
			for range 2 { // during the first attempt to open, and after it
				err = set.Check(t.Context())
				if !errors.Is(err, lock.ErrUnavailable) || strings.Count(err.Error(), `"cache"`) != 1 || strings.Contains(err.Error(), "stock") {
					t.Errorf("got %v, want an outage that names only the cache, once", err)
				}
				time.Sleep(5 * time.Minute)
			}
			s.answer.Store(serverUp)
			time.Sleep(time.Minute)
			wantErr(t, "after the outage", set.Check(t.Context()))
			expect.OK(t, set.Close())
			wantErr(t, "after Close", set.Check(t.Context()), lock.ErrClosed)
		})
	}
}

// On Postgres, each token is a WAL message.
func TestCheck_AsksForTokenOnlyIfTheLockerUsesThem(t *testing.T) {
	for how, use := range map[string]func(lock.Locker) error{
		"unused": nil,
		"Fenced": func(l lock.Locker) error {
			_, err := lock.Fenced(l, lock.FencingVolatile)
			return err
		},
		"WithToken": func(l lock.Locker) error {
			_, err := l.TryAcquire(context.Background(), "n", lock.WithToken())
			return err
		},
		"default": func(lock.Locker) error { return nil },
	} {
		virtualtime.Test(t, func(t *testing.T) {
			s := newFake()
			var opts []lock.SetupOption
			if how == "default" {
				opts = append(opts, lock.WithToken())
			}
			l, _ := on(t, s, opts...)
			if use != nil {
				expect.OK(t, use(l))
			}
			expect.OK(t, lock.Check(t.Context(), l))
			if got := s.requests[len(s.requests)-1].Fenced; got != (use != nil) {
				t.Errorf("%s: Check asks for a token: %v", how, got)
			}
		})
	}
}
