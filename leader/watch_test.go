package leader_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/stores/memstore"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
	"github.com/interlock-go/lock/leader"
)

// followed is a follower's connection to the store. Its reads and its watch can fail.
type followed struct {
	*memstore.Store

	reports  bool // it has Guarantees.Watch
	reads    atomic.Int64
	readErr  atomic.Pointer[error]
	watchErr atomic.Pointer[error]
}

func (f *followed) Traits() driver.Traits {
	t := f.Store.Traits()
	t.Watch = f.reports
	return t
}

func (f *followed) Inspect(ctx context.Context, name string) ([]driver.Entry, error) {
	f.reads.Add(1)
	if err := f.readErr.Load(); err != nil {
		return nil, *err
	}
	return f.Store.Inspect(ctx, name)
}

func (f *followed) Watch(ctx context.Context, name string, changed func()) error {
	if err := f.watchErr.Load(); err != nil {
		return *err
	}
	return f.Store.Watch(ctx, name, changed)
}

// follower runs Watch on the election "e".
type follower struct {
	*followed

	t          *testing.T
	locker     lock.Locker
	candidates lock.Locker
	delay      time.Duration // within which it must learn of a change

	mu   sync.Mutex
	seen []string
}

// eachFollower runs a test in virtual time, on a store that reports changes and on one that does not.
func eachFollower(t *testing.T, test func(*testing.T, *follower)) {
	for name, delay := range map[string]time.Duration{"watched": 0, "polled": time.Second} {
		t.Run(name, func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) {
				f := &follower{t: t, delay: delay, followed: &followed{Store: memstore.New(), reports: delay == 0}}
				f.locker, f.candidates = open(t, f.followed), open(t, f.Store)
				test(t, f)
			})
		})
	}
}

func (f *follower) start(ctx context.Context) {
	note := func(what string) {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.seen = append(f.seen, what)
	}
	go func() {
		for e, err := range leader.Watch(ctx, f.locker, "e") {
			note(describe(e, err))
		}
		note("end")
	}()
}

func describe(e *lock.Entry, err error) string {
	for _, class := range []error{lock.ErrUnavailable, lock.ErrRefused, lock.ErrClosed, lock.ErrInvalid, lock.ErrUnsupported} {
		if errors.Is(err, class) && e == nil {
			return class.Error()
		}
	}
	switch {
	case err != nil:
		return fmt.Sprint(e, err)
	case e == nil:
		return "none"
	}
	return e.Owner
}

// sees lets d pass, and compares what was yielded since the last call.
func (f *follower) sees(d time.Duration, want ...string) {
	f.t.Helper()
	synctest.Sleep(d)
	f.mu.Lock()
	defer f.mu.Unlock()
	if !slices.Equal(f.seen, want) {
		f.t.Fatalf("Watch yielded %q, want %q", f.seen, want)
	}
	f.seen = nil
}

func (f *follower) elect(owner string, opts ...lock.Option) *lock.Handle {
	f.t.Helper()
	h, err := f.candidates.Acquire(f.t.Context(), "e", append(opts, lock.Owner(owner))...)
	expect.OK(f.t, err)
	return h
}

func TestWatch_ChangesButNoRenewals(t *testing.T) {
	eachFollower(t, func(t *testing.T, f *follower) {
		ctx, cancel := context.WithCancel(t.Context())
		f.start(ctx)
		f.sees(0, "none")
		h := f.elect("a")
		f.sees(f.delay, "a")
		before := f.reads.Load()
		f.sees(10 * time.Minute)
		if reads, limit := f.reads.Load()-before, map[bool]int64{true: 200, false: 600}[f.reports]; reads > limit {
			t.Errorf("%d reads in ten minutes, want at most %d", reads, limit)
		}
		expect.OK(t, h.Release(ctx))
		f.sees(f.delay, "none")
		cancel()
		f.sees(0, "end")
	})
}

func TestWatch_NextTermOfSameOwner(t *testing.T) {
	eachFollower(t, func(t *testing.T, f *follower) {
		h := f.elect("a")
		var tokens []int64
		for e, err := range leader.Watch(t.Context(), f.locker, "e") {
			expect.OK(t, err)
			if tokens = append(tokens, e.Token); len(tokens) == 3 {
				break // synctest fails if this leaves a goroutine waiting
			}
			expect.OK(t, h.Release(t.Context()))
			h = f.elect("a")
		}
		if want := []int64{1, 2, 3}; !slices.Equal(tokens, want) {
			t.Errorf("the tokens are %v, want %v", tokens, want)
		}
	})
}

func TestWatch_LeaderDies(t *testing.T) {
	eachFollower(t, func(t *testing.T, f *follower) {
		f.Do(t.Context(), []*driver.Claim{{Name: "e", ID: "1", Owner: "a", TTL: 7500 * time.Millisecond, Lost: func(error) {}}})
		f.start(t.Context())
		f.sees(7499*time.Millisecond, "a")
		f.sees(101*time.Millisecond, "none")
	})
}

func TestWatch_LockBroken(t *testing.T) {
	eachFollower(t, func(t *testing.T, f *follower) {
		f.Do(t.Context(), []*driver.Claim{{Name: "e", ID: "1", Owner: "a", TTL: time.Hour, Lost: func(error) {}}})
		f.start(t.Context())
		f.sees(0, "a")
		expect.OK(t, lock.Break(t.Context(), f.candidates, lock.Entry{Name: "e", ID: "1"}))
		f.sees(f.delay, "none")
		f.sees(2 * time.Hour)
	})
}

func TestWatch_Outages(t *testing.T) {
	eachFollower(t, func(t *testing.T, f *follower) {
		f.elect("a")
		f.start(t.Context())
		f.sees(0, "a")
		for range 2 {
			f.readErr.Store(&driver.ErrUnavailable)
			f.sees(5*time.Second, lock.ErrUnavailable.Error())
			f.sees(time.Hour)
			f.readErr.Store(nil)
			f.sees(time.Second, "a")
		}
		f.readErr.Store(&lock.ErrRefused)
		f.sees(5*time.Second, lock.ErrRefused.Error(), "end")
	})
}

func TestWatch_PollsUntilWatchIsAllowed(t *testing.T) {
	eachFollower(t, func(t *testing.T, f *follower) {
		f.watchErr.Store(&lock.ErrRefused)
		f.start(t.Context())
		f.sees(time.Minute, "none")
		h := f.elect("a")
		f.sees(time.Second, "a")
		f.watchErr.Store(nil)
		f.sees(time.Minute)
		expect.OK(t, h.Release(t.Context()))
		f.sees(f.delay, "none")
	})
}

func TestWatch_LockerClosed(t *testing.T) {
	eachFollower(t, func(t *testing.T, f *follower) {
		f.start(t.Context())
		f.sees(0, "none")
		expect.OK(t, f.locker.Close())
		f.sees(f.delay, lock.ErrClosed.Error(), "end")
	})
}

func TestWatch_BadArguments(t *testing.T) {
	l := open(t, memstore.New())
	for _, c := range []struct {
		ctx    context.Context //nolint:containedctx // an argument under test
		locker lock.Locker
		name   string
		want   error
	}{
		{nil, l, "e", lock.ErrInvalid},
		{t.Context(), nil, "e", lock.ErrInvalid},
		{t.Context(), l, "", lock.ErrInvalid},
		{t.Context(), l, strings.Repeat("e", 513), lock.ErrInvalid},
		{t.Context(), struct{ lock.Locker }{l}, "e", lock.ErrUnsupported},
	} {
		var got []string
		for e, err := range leader.Watch(c.ctx, c.locker, c.name) {
			got = append(got, describe(e, err))
		}
		if !slices.Equal(got, []string{c.want.Error()}) {
			t.Errorf("Watch(%v, %T, %.10q) yielded %q, want %v", c.ctx, c.locker, c.name, got, c.want)
		}
	}
}
