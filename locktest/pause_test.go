package locktest_test

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/fence"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
	"github.com/interlock-go/lock/locktest"
)

func TestPause_HolderIsToldOnlyWhenItAsks(t *testing.T) {
	for how, ask := range map[string]func(context.Context, *lock.FencedHandle) error{
		"Confirm": func(ctx context.Context, h *lock.FencedHandle) error { return h.Confirm(ctx) },
		"Release": func(ctx context.Context, h *lock.FencedHandle) error { return h.Release(ctx) },
		"renewal": func(_ context.Context, h *lock.FencedHandle) error {
			time.Sleep(lock.DefaultTTL / 2)
			return h.Err()
		},
	} {
		virtualtime.Test(t, func(t *testing.T) {
			locks := locktest.New(t)
			first, err := locks.Fenced().TryAcquire(t.Context(), "n")
			expect.OK(t, err)
			locks.Pause("n")
			second, err := locks.Fenced().TryAcquire(t.Context(), "n")
			expect.OK(t, err)
			time.Sleep(time.Second)
			if first.Context().Err() != nil || second.Token() <= first.Token() {
				t.Fatalf("the first holder is %v with token %d, the second has token %d", first, first.Token(), second.Token())
			}
			if err := ask(t.Context(), first); !errors.Is(err, lock.ErrLost) {
				t.Errorf("%s: got %v, want ErrLost", how, err)
			}
			expect.OK(t, second.Confirm(t.Context()))
			if locks.Lose("n"); second.Err() == nil {
				t.Error("after a Pause, Lose does not tell the next holder")
			}
		})
	}
}

func TestFence_ReturnsTheErrorsOfPackageFence(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		var f locktest.Fence
		ctx, errOwn := t.Context(), errors.New("own")
		ended, cancel := context.WithCancel(ctx)
		cancel()
		never := func() error { return errors.New("write was called") }
		for _, step := range []struct {
			what      string
			err, want error
		}{
			{"first token", f.Raise(ctx, "b", 5), nil},
			{"equal token", f.Raise(ctx, "b", 5), nil},
			{"lower token", f.Write(ctx, "b", 4, never), fence.ErrStale},
			{"failed write", f.Write(ctx, "b", 9, func() error { return errOwn }), errOwn},
			{"after its rollback", f.Raise(ctx, "b", 5), nil},
			{"one stale of two", f.WriteAll(ctx, map[string]lock.Token{"a": 9, "b": 4}, never), fence.ErrStale},
			{"the other of them", f.Raise(ctx, "a", 1), nil},
			{"no token", f.Write(ctx, "b", 0, never), lock.ErrNoToken},
			{"no tokens", f.WriteAll(ctx, nil, never), lock.ErrNoToken},
			{"long name", f.Write(ctx, strings.Repeat("a", 513), 1, never), lock.ErrInvalid},
			{"nil function", f.Write(ctx, "b", 5, nil), lock.ErrInvalid},
			{"ended ctx", f.Write(ended, "b", 5, never), context.Canceled},
			{"nested", f.Write(ctx, "b", 5, func() error { return f.Write(ctx, "b", 5, never) }), lock.ErrInvalid},
			{"nested, other resource", f.Write(ctx, "b", 5, func() error { return f.Raise(ctx, "c", 1) }), nil},
		} {
			if !errors.Is(step.err, step.want) {
				t.Errorf("%s: got %v, want %v", step.what, step.err, step.want)
			}
		}
		stale, _ := errors.AsType[*fence.StaleError](f.Raise(ctx, "b", 4))
		if want := (fence.StaleError{Resource: "b", Presented: 4, Highest: 5}); stale == nil || *stale != want {
			t.Errorf("got %v, want %+v", stale, want)
		}
	})
}

func TestFence_WritesOfOneResource_TakeTurns(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		var f locktest.Fence
		var writers sync.WaitGroup
		count := 0
		for range 20 {
			writers.Go(func() {
				err := f.WriteAll(t.Context(), map[string]lock.Token{"a": 1, "b": 1}, func() error {
					seen := count
					time.Sleep(time.Millisecond)
					count = seen + 1
					return nil
				})
				if err != nil {
					t.Error(err)
				}
			})
		}
		if writers.Wait(); count != 20 {
			t.Errorf("20 writes have counted to %d", count)
		}
	})
}
