package apitest

import (
	"context"
	"strconv"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
)

func doInRequest(t *testing.T, l lock.Locker, name string) {
	expect.Request(t.Context(), t, name, func(ctx context.Context) {
		wantErr(t, "Do", lock.Do(ctx, l, name, func(context.Context, *lock.Handle) error { return nil }))
	})
}

func TestObserver_ReusedContext_GetsItsOwnValues(t *testing.T) {
	for _, kind := range []lock.EventKind{lock.EventHold, lock.EventRelease} {
		virtualtime.Test(t, func(t *testing.T) {
			const requests, delay = 100, 10 * time.Millisecond
			right := 0
			l, _ := on(t, newFake(), lock.Observe(func(ctx context.Context, e lock.Event) {
				if e.Kind != kind {
					return
				}
				time.Sleep(delay)
				if expect.RequestOf(ctx) == e.Name {
					right++
				}
			}))
			began := time.Now()
			for i := range requests {
				doInRequest(t, l, strconv.Itoa(i))
			}
			if took := time.Since(began); took > delay {
				t.Errorf("%v: the Observer delayed its callers by %v, want only the first one", kind, took)
			}
			wantErr(t, "Close", l.Close())
			if right != requests {
				t.Errorf("%v: %d of %d events had their caller's value", kind, right, requests)
			}
		})
	}
}

func TestObserver_LockOutlivesRequest_KeepsItsValues(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		l, _ := on(t, newFake(), lock.Observe(func(ctx context.Context, e lock.Event) {
			if got := expect.RequestOf(ctx); got != e.Name {
				t.Errorf("%v of %s has the value %q", e.Kind, e.Name, got)
			}
		}))
		doInRequest(t, l, "first")
		expect.Request(t.Context(), t, "second", func(ctx context.Context) {
			_, err := l.Acquire(ctx, "second")
			wantErr(t, "Acquire", err)
		})
		time.Sleep(time.Minute)
	})
}

func TestStore_SlowCall_HasValuesWithoutItsCaller(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		type otherKey struct{}
		seen := make(chan string, 1)
		slow := func(ctx context.Context) error {
			before := expect.RequestOf(ctx)
			time.Sleep(time.Second)
			_ = ctx.Value(otherKey{})
			seen <- before + " " + expect.RequestOf(ctx)
			return nil
		}
		check := func(id string, call func(context.Context) error) {
			impatient, cancel := context.WithTimeout(t.Context(), time.Millisecond)
			defer cancel()
			expect.Request(impatient, t, id, func(ctx context.Context) { wantErr(t, id, call(ctx), context.DeadlineExceeded) })
			if got := <-seen; got != id+" "+id {
				t.Errorf("%s: the store read %q", id, got)
			}
		}
		f := newFake()
		f.release = slow
		l, _ := on(t, f)
		check("release", must(t, l).Release)

		f.mu.Lock()
		f.release, f.acquire = nil, func(ctx context.Context, _ *driver.Claim) error { return slow(ctx) }
		f.mu.Unlock()
		check("acquire", func(ctx context.Context) error {
			_, err := l.Acquire(ctx, "n")
			return err
		})
	})
}

// inlineStore is called on the caller's goroutine.
type inlineStore struct{ *fake }

func (s inlineStore) Traits() driver.Traits {
	traits := s.fake.Traits()
	traits.Prompt = true
	return traits
}

func TestStore_RequestOutlivesCall_LeavesContextAlone(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		late := make(chan string)
		f := newFake()
		f.acquire = func(ctx context.Context, _ *driver.Claim) error {
			context.AfterFunc(ctx, func() {
				time.Sleep(time.Second)
				late <- expect.RequestOf(ctx)
			})
			return nil
		}
		l, _ := on(t, inlineStore{f})
		doInRequest(t, l, "n")
		if got := <-late; got != "" {
			t.Errorf("the store read %q", got)
		}
	})
}
