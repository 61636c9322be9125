package apitest

import (
	"context"
	"errors"
	"maps"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/fence"
	"github.com/interlock-go/lock/internal/stores/memstore"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
)

var cartNames = []string{"a", "b", "c"}

func fencedOn(t *testing.T, l lock.Locker) *lock.FencedLocker {
	t.Helper()
	f, err := lock.Fenced(l, lock.FencingVolatile)
	expect.OK(t, err)
	return f
}

func doCart(t *testing.T, l lock.Locker, fn func(context.Context) error, opts ...lock.Option) error {
	return fencedOn(t, l).DoAll(expect.Context(t), cartNames, func(ctx context.Context, _ map[string]lock.Token) error { return fn(ctx) }, opts...)
}

// tenantLocker changes names, and records the token for each name that it was given.
type tenantLocker struct {
	lock.Locker
	tokens map[string]lock.Token
}

func (l tenantLocker) Acquire(ctx context.Context, name string, opts ...lock.Option) (*lock.Handle, error) {
	if name == "without options" {
		opts = nil
	}
	h, err := l.Locker.Acquire(ctx, "tenant/"+name, opts...)
	l.tokens[name], _ = h.Token()
	return h, err
}

func TestDoAll_DuplicatesUnderWrapper_OneTokenForEachGivenName(t *testing.T) {
	l, names := tenantLocker{fakeLocker(t, newFake()), map[string]lock.Token{}}, []string{"b", "a", "b", "c"}
	var got map[string]lock.Token
	wantErr(t, "DoAll", fencedOn(t, l).DoAll(expect.Context(t), names, func(_ context.Context, tokens map[string]lock.Token) error {
		got = tokens
		return nil
	}))
	if len(got) != 3 || !maps.Equal(got, l.tokens) {
		t.Errorf("got the tokens %v, want %v", got, l.tokens)
	}
	if !slices.Equal(names, []string{"b", "a", "b", "c"}) {
		t.Errorf("the caller's names have become %v", names)
	}
}

func TestDoAll_BadInput_IsRefused(t *testing.T) {
	s, ctx := newFake(), expect.Context(t)
	s.acquire = func(_ context.Context, c *driver.Claim) error {
		c.State = driver.Granted // then the fake adds no token
		if c.Fenced {
			c.Token = 9
		}
		return nil
	}
	f := fencedOn(t, tenantLocker{fakeLocker(t, s), map[string]lock.Token{}})
	fn := func(context.Context, map[string]lock.Token) error { return nil }
	wantErr(t, "no names", f.DoAll(ctx, nil, fn), lock.ErrInvalid)
	wantErr(t, "an empty name", f.DoAll(ctx, []string{"a", ""}, fn), lock.ErrInvalid)
	wantErr(t, "no function", f.DoAll(ctx, cartNames, nil), lock.ErrInvalid)
	wantErr(t, "no FencedLocker", (*lock.FencedLocker)(nil).DoAll(ctx, cartNames, fn), lock.ErrInvalid)
	wantErr(t, "no token", f.DoAll(ctx, []string{"a", "without options"}, fn), lock.ErrNoToken)
	if len(s.released) != 2 {
		t.Errorf("released %d of 2 locks", len(s.released))
	}
}

func TestDoAll_OneLockLost_ReturnsAsDoDoes(t *testing.T) {
	for _, result := range []error{nil, context.Canceled, fence.ErrStale, fence.ErrUnconfirmed} {
		for _, name := range cartNames {
			virtualtime.Test(t, func(t *testing.T) {
				s := memstore.New()
				l := inMemory(t, s)
				err := doCart(t, l, func(ctx context.Context) error {
					entries, err := lock.Inspect(t.Context(), l, name)
					expect.OK(t, err)
					wantErr(t, "Break", lock.Break(t.Context(), l, entries[0]))
					<-ctx.Done()
					wantErr(t, "the cause", context.Cause(ctx), lock.ErrLost)
					return result
				})
				wantLost := result != nil && !errors.Is(result, fence.ErrUnconfirmed)
				if !errors.Is(err, result) || errors.Is(err, lock.ErrLost) != wantLost {
					t.Errorf("got %v after the function returned %v", err, result)
				}
				if err != nil && !strings.Contains(err.Error(), `"`+name+`"`) {
					t.Errorf("%v does not name the lost lock %q", err, name)
				}
				wantAllFree(t, s, cartNames...)
			})
		}
	}
}

func TestDoAll_PanicOrGoexit_ReleasesAll(t *testing.T) {
	for want, exit := range map[any]func(){"oops": func() { panic("oops") }, nil: runtime.Goexit} {
		s := memstore.New()
		var wg sync.WaitGroup
		wg.Go(func() {
			defer func() {
				if got := recover(); got != want {
					t.Errorf("recovered %v, want %v", got, want)
				}
			}()
			_ = doCart(t, inMemory(t, s), func(context.Context) error { exit(); return nil })
		})
		wg.Wait()
		wantAllFree(t, s, cartNames...)
	}
}

func TestDoAll_Close_KeepsLocksUntilReturn(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		s, closed := memstore.New(), make(chan error, 1)
		l, rival := inMemory(t, s), inMemory(t, s)
		err := doCart(t, l, func(ctx context.Context) error {
			go func() { closed <- l.Close() }()
			time.Sleep(time.Second)
			wantErr(t, "the cause", context.Cause(ctx), lock.ErrClosed)
			for _, name := range cartNames {
				_, err := rival.TryAcquire(t.Context(), name)
				wantErr(t, name, err, lock.ErrHeld)
			}
			return ctx.Err()
		})
		if !errors.Is(err, context.Canceled) || errors.Is(err, lock.ErrLost) {
			t.Errorf("got %v, want only the function's error", err)
		}
		wantErr(t, "Close", <-closed)
		wantAllFree(t, s, cartNames...)
	})
}

func TestDoAll_MaxHold_CountsFromLastGrant(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		s := memstore.New()
		holdFor(t, inMemory(t, s), "c", 5*time.Second)
		l := inMemory(t, s)
		wantErr(t, "DoAll", doCart(t, l, func(ctx context.Context) error {
			began := time.Now()
			<-ctx.Done()
			if held := time.Since(began); held != 3*time.Second {
				t.Errorf("the function had %v, want 3s", held)
			}
			return ctx.Err()
		}, lock.MaxHold(3*time.Second)), lock.ErrLost)
	})
}

func TestDoAll_MaxWaitOfTheLocker_LimitsTheWholeWait(t *testing.T) {
	const step = 900 * time.Millisecond
	for name, wrap := range map[string]func(lock.Locker) lock.Locker{
		"plain":   func(l lock.Locker) lock.Locker { return l },
		"wrapped": func(l lock.Locker) lock.Locker { return wrapper{l} },
	} {
		virtualtime.Test(t, func(t *testing.T) {
			s := memstore.New()
			l := wrap(lockerOn(t, s, lock.MaxWait(time.Second)))
			holdInTurn := func() time.Time {
				time.Sleep(time.Minute)
				for i, name := range cartNames {
					holdFor(t, inMemory(t, s), name, time.Duration(i+1)*step)
				}
				return time.Now()
			}
			began := holdInTurn()
			wantErr(t, name, doCart(t, l, context.Cause), lock.ErrHeld)
			wantElapsed(t, began, time.Second, time.Second)

			holdInTurn()
			wantErr(t, name+", with a longer MaxWait", doCart(t, l, context.Cause, lock.MaxWait(4*step)))
			holdInTurn()
			wantErr(t, name+", All", errorOf(lock.All(t.Context(), l, cartNames)))
		})
	}
}

// The wait ends in each phase of the requests that follow the grant of the held name.
func TestDoAll_TimeIsUpAfterAWait_ReportsTheHolder(t *testing.T) {
	for _, c := range []struct {
		held             string
		wrapped, maxWait bool
	}{{"a", false, false}, {"a", false, true}, {"a", true, false}, {"b", false, true}, {"b", true, true}} {
		for limit := time.Second + time.Millisecond; limit < time.Second+5*roundTrip; limit += roundTrip / 4 {
			virtualtime.Test(t, func(t *testing.T) {
				s := memstore.New()
				l := lockerOn(t, distant(s), lock.Observe(func(_ context.Context, e lock.Event) {
					if errors.Is(e.Err, lock.ErrUnavailable) {
						t.Errorf("%+v, after %v: the Observer got %v", c, limit, e.Err)
					}
				}))
				if c.wrapped {
					l = wrapper{l}
				}
				holdFor(t, inMemory(t, s), c.held, time.Second)
				ctx, cancel := context.WithTimeout(t.Context(), limit)
				defer cancel()
				var opts []lock.Option
				if c.maxWait {
					ctx = t.Context()
					opts = append(opts, lock.MaxWait(limit))
				}
				err := fencedOn(t, l).DoAll(ctx, cartNames, func(context.Context, map[string]lock.Token) error { return nil }, opts...)
				held, _ := errors.AsType[*lock.HeldError](err)
				namesHolder := held != nil && held.Name == c.held && !errors.Is(err, lock.ErrUnavailable)
				if err != nil && !namesHolder {
					t.Errorf("%+v, after %v: %v", c, limit, err)
				}
			})
		}
	}
}

func TestDoAll_OutageAfterAShortWait_IsUnavailable(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		s := distant(memstore.New())
		s.silentFor(time.Minute, "c")
		holdFor(t, inMemory(t, s.Store), "a", 100*time.Millisecond)
		err := doCart(t, lockerOn(t, s), context.Cause, lock.MaxWait(time.Second))
		if !errors.Is(err, lock.ErrUnavailable) || errors.Is(err, lock.ErrHeld) {
			t.Errorf("got %v, want only an outage", err)
		}
		time.Sleep(time.Minute)
	})
}

// The store takes few claims in a call, so tries queue behind each other for many round trips.
func TestDoAll_FreeNamesOutlastMaxWait_Succeeds(t *testing.T) {
	const maxWait = roundTrip + roundTrip/4
	nothing := func(context.Context, map[string]lock.Token) error { return nil }
	for _, c := range []struct{ wrapped, explicit, firstIsHeld bool }{{}, {explicit: true}, {wrapped: true}, {firstIsHeld: true}, {true, true, true}} {
		virtualtime.Test(t, func(t *testing.T) {
			s, names, limit := distant(memstore.New()), numberedNames(600), maxWait
			s.calls = 4
			if c.firstIsHeld { // which leaves less than a round trip of MaxWait
				limit = time.Second + roundTrip + roundTrip/2
				holdFor(t, inMemory(t, s.Store), slices.Min(names), time.Second)
			}
			l, opts := lockerOn(t, s, lock.MaxWait(limit)), []lock.Option(nil)
			if c.explicit {
				l, opts = lockerOn(t, s), append(opts, lock.MaxWait(limit))
			}
			if c.wrapped {
				l = wrapper{l}
			}
			began := time.Now()
			if err := fencedOn(t, l).DoAll(t.Context(), names, nothing, opts...); err != nil || time.Since(began) < limit {
				t.Errorf("%+v: got %v after %v, want success after more than %v", c, err, time.Since(began), limit)
			}
		})
	}
}

func TestDoAll_StoreIsSilentAfterTheFirstName_FailsAfterMaxWait(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		s := distant(memstore.New())
		s.silentFor(time.Minute, "b", "c")
		began := time.Now()
		err := doCart(t, lockerOn(t, s, lock.MaxWait(time.Second)), context.Cause)
		if !errors.Is(err, lock.ErrUnavailable) || errors.Is(err, lock.ErrHeld) || errors.Is(err, context.Canceled) {
			t.Errorf("got %v, want only an outage", err)
		}
		wantElapsed(t, began, time.Second, time.Second+5*roundTrip) // with the first lock and its release
		time.Sleep(time.Minute)
	})
}

func TestDoAll_StoreWithoutTokens_PassesHandlesInTheOrderOfNames(t *testing.T) {
	s := newFake()
	s.guarantees.Fencing = lock.FencingNone
	var got []string
	wantErr(t, "DoAll", lock.DoAll(expect.Context(t), fakeLocker(t, s), []string{"b", "c", "b", "a"}, func(_ context.Context, hs lock.Handles) error {
		for _, h := range hs {
			got = append(got, h.Name())
		}
		clear(hs) // they are the function's own
		return nil
	}))
	if !slices.Equal(got, []string{"b", "c", "a"}) || len(s.released) != 3 {
		t.Errorf("got the locks %q, of which %d were released", got, len(s.released))
	}
}

func TestDoAll_PlainAndLockLost_FailsEvenIfTheFunctionDoesNot(t *testing.T) {
	for _, name := range cartNames {
		s := memstore.New()
		wantErr(t, "DoAll", lock.DoAll(expect.Context(t), inMemory(t, s), cartNames, func(ctx context.Context, _ lock.Handles) error {
			s.Break(name)
			<-ctx.Done()
			return nil
		}), lock.ErrLost)
		wantAllFree(t, s, cartNames...)
	}
}

func TestDoAll_PlainAndBadInput_IsRefused(t *testing.T) {
	l, ctx := inMemory(t, memstore.New()), expect.Context(t)
	fn := func(context.Context, lock.Handles) error { return nil }
	wantErr(t, "no names", lock.DoAll(ctx, l, nil, fn), lock.ErrInvalid)
	wantErr(t, "no function", lock.DoAll(ctx, l, cartNames, nil), lock.ErrInvalid)
	wantErr(t, "no Locker", lock.DoAll(ctx, nil, cartNames, fn), lock.ErrInvalid)
}
