package scheduler_test

import (
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/clock"
	"github.com/interlock-go/lock/internal/engine/scheduler"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
)

// suspend replaces the clock that counts suspend, and returns what makes it jump.
func suspend(t *testing.T) func(time.Duration) {
	var mu sync.Mutex
	var jumped time.Duration
	virtualtime.SetBootClock(t, func() time.Duration {
		mu.Lock()
		defer mu.Unlock()
		return clock.Mono() + jumped
	})
	return func(d time.Duration) {
		mu.Lock()
		defer mu.Unlock()
		jumped += d
	}
}

// call is for entries whose owner is a function.
func call(owners []func(), _ driver.Instant) {
	for _, owner := range owners {
		owner()
	}
}

func TestInOrderAndTogether(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		suspend(t)
		var called []int
		var rounds []time.Duration
		began := time.Now()
		a := scheduler.New(func(owners []int, _ driver.Instant) {
			rounds = append(rounds, time.Since(began))
			called = append(called, owners...)
		})
		now := driver.Now()
		entries := make([]scheduler.Entry[int], 11)
		for i := range entries {
			entries[i].Grain, entries[i].Owner = time.Second, i
			if !a.Set(&entries[i], driver.Never, now) {
				t.Fatal("refused")
			}
		}
		for i := 9; i >= 0; i-- { // the last one never gets a moment
			a.Set(&entries[i], now.Add(time.Duration(i/2+1)*time.Minute), now)
		}
		a.Remove(&entries[3])
		if a.Set(&entries[3], now, now) {
			t.Error("set after it was removed")
		}
		time.Sleep(time.Hour)
		if a.Shut() == nil || a.Shut() != nil || a.Set(new(scheduler.Entry[int]), now, now) {
			t.Error("Shut works once, and then Set refuses")
		}
		a.Close()
		if len(called) != 9 || slices.Contains(called, 3) || a.Len() != 10 || len(a.Owners()) != 10 {
			t.Errorf("called %v; %d are left: %v", called, a.Len(), a.Owners())
		}
		if want := []time.Duration{time.Minute, 2 * time.Minute, 3 * time.Minute, 4 * time.Minute, 5 * time.Minute}; !slices.Equal(rounds, want) {
			t.Errorf("rounds after %v, want %v", rounds, want)
		}
	})
}

func TestSuspendIsFound(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		jump := suspend(t)
		a := scheduler.New(call)
		defer a.Close()
		var e scheduler.Entry[func()]
		called := make(chan time.Time, 1)
		e.Grain, e.Owner = 100*time.Millisecond, func() { called <- time.Now() }
		a.Set(&e, driver.Now().Add(time.Hour), driver.Now())
		time.Sleep(time.Second)
		jump(time.Hour)
		began := time.Now()
		if late := (<-called).Sub(began); late > 100*time.Millisecond {
			t.Errorf("called %v after a suspend in which its time came", late)
		}
	})
}

// A caller that has read the clocks is held up until after a suspend.
func TestSuspendBeforeSet(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		jump := suspend(t)
		a := scheduler.New(call)
		defer a.Close()
		var other, e scheduler.Entry[func()]
		called := make(chan time.Time, 1)
		other.Owner, e.Owner = func() {}, func() { called <- time.Now() }
		a.Set(&other, driver.Now().Add(time.Hour), driver.Now())
		now := driver.Now()
		jump(time.Minute)
		time.Sleep(time.Second)
		began := time.Now()
		a.Set(&e, now.Add(time.Minute), now)
		if late := (<-called).Sub(began); late > time.Second {
			t.Errorf("called %v after its time had come", late)
		}
	})
}

// A short-lived entry that is gone does not keep the goroutine awake.
func TestSleepsWhenOnlyLongOnesAreLeft(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		var reads atomic.Int64
		virtualtime.SetBootClock(t, func() time.Duration { reads.Add(1); return clock.Mono() })
		a := scheduler.New(call)
		defer a.Close()
		var long, short scheduler.Entry[func()]
		long.Grain, long.Owner = time.Second, func() {}
		short.Grain, short.Owner = time.Millisecond, func() {}
		a.Set(&long, driver.Now().Add(time.Hour), driver.Now())
		a.Set(&short, driver.Now().Add(10*time.Millisecond), driver.Now())
		time.Sleep(3 * time.Second)
		before := reads.Load()
		time.Sleep(100 * time.Second)
		if n := reads.Load() - before; n > 400 {
			t.Errorf("%d looks at the clock in 100s", n)
		}
	})
}
