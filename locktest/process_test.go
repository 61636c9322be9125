package locktest_test

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
	"github.com/interlock-go/lock/leader"
	"github.com/interlock-go/lock/locktest"
)

func TestCutOff_EachLeaderInTurn_TheOtherTakesOver(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		locks := locktest.New(t)
		processes, elected := []lock.Locker{locks, locks.Another()}, make(chan lock.Locker, 10)
		var leaders atomic.Int32
		var running sync.WaitGroup
		t.Cleanup(running.Wait)
		for _, l := range processes {
			running.Go(func() {
				leader.Run(t.Context(), l, "n", func(ctx context.Context, _ leader.Term) error {
					if leaders.Add(1) > 1 {
						t.Error("two leaders")
					}
					defer leaders.Add(-1)
					elected <- l
					<-ctx.Done()
					return nil
				})
			})
		}
		time.Sleep(time.Minute)
		var last lock.Locker
		for range 4 {
			if len(elected) != 1 {
				t.Fatalf("%d elections, want 1", len(elected))
			}
			next := <-elected
			if next == last {
				t.Fatal("the leader that was cut off leads again")
			}
			last = next
			reconnect := locks.CutOff(last)
			time.Sleep(36 * time.Second) // the TTL and StopWithin
			reconnect()
		}
	})
}

func TestCutOff_Holder_HearsOfLoseOnlyWhenItIsBack(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		ctx, locks := t.Context(), locktest.New(t)
		h, err := locks.Acquire(ctx, "n")
		expect.OK(t, err)
		reconnect := locks.CutOff(locks)
		locks.Lose("n")
		_, err = locks.Another().TryAcquire(ctx, "n")
		expect.OK(t, err)
		if _, err := lock.Inspect(ctx, locks, "n"); !errors.Is(err, lock.ErrUnavailable) {
			t.Errorf("Inspect while cut off: %v", err)
		}
		time.Sleep(time.Second)
		expect.OK(t, h.Err())
		reconnect()
		if err := h.Confirm(ctx); !errors.Is(err, lock.ErrLost) {
			t.Errorf("got %v, want ErrLost", err)
		}
	})
}

func TestCutOff_Waiter_BlocksNobodyAndGoesOnWhenItIsBack(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		ctx, locks := t.Context(), locktest.New(t)
		h, err := locks.Acquire(ctx, "n")
		expect.OK(t, err)
		other := locks.Another()
		waiter := expect.InBackground(t, other, "n")
		time.Sleep(time.Second)
		reconnect := locks.CutOff(other)
		expect.OK(t, h.Release(ctx))
		expect.OK(t, lock.TryDo(ctx, locks, "n", func(context.Context, *lock.Handle) error { return nil }))
		reconnect()
		began := time.Now()
		h = expect.Next(t, "the waiter", waiter)
		if took := time.Since(began); took > 2*time.Second {
			t.Errorf("the waiter needed %v", took)
		}
		locks.CutOff(other)() // a holder keeps its lock through a short outage
		expect.OK(t, h.Confirm(ctx))
	})
}

func TestCutOff_NeverReconnected_TheTestEndsAtOnce(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		test := &cleanups{T: t}
		locks := locktest.New(test)
		_, err := locks.Acquire(t.Context(), "n")
		expect.OK(t, err)
		locks.CutOff(locks)
		began := time.Now()
		for _, f := range slices.Backward(test.all) {
			f()
		}
		if took := time.Since(began); took > 0 {
			t.Errorf("the end of the test took %v", took)
		}
	})
}

type errorCounter struct {
	*testing.T
	errors int
}

func (c *errorCounter) Errorf(string, ...any) { c.errors++ }

func TestCutOff_LockerOfAnotherStore_FailsTheTest(t *testing.T) {
	test := &errorCounter{T: t}
	locks := locktest.New(test)
	locks.CutOff(locktest.New(t))()
	locks.CutOff(nil)()
	if test.errors != 2 {
		t.Errorf("%d errors, want 2", test.errors)
	}
}
