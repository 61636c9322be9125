package evaluate

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
	"github.com/interlock-go/lock/locktest"
)

// faultyStores are stores with a peer and a holder that can be killed.
type faultyStores struct {
	Options
	stores map[string]*locktest.Locker
}

func newFaultyStores(t *testing.T, names ...string) *faultyStores {
	f := &faultyStores{Options{Rounds: 2, For: 20 * time.Millisecond, Callers: 2, Peers: map[string]lock.Locker{}}, map[string]*locktest.Locker{}}
	for _, name := range names {
		l := locktest.New(t)
		l.Delay(2 * time.Millisecond)
		f.stores[name], f.Peers[name] = l, l.Another()
	}
	f.Kill = func(ctx context.Context, store, name string, ttl time.Duration) (func() error, error) {
		holder := f.stores[store].Another()
		_, err := holder.Acquire(ctx, name, lock.TTL(ttl))
		return func() error { f.stores[store].CutOff(holder); return nil }, err
	}
	return f
}

func (f *faultyStores) compare(t *testing.T) (r *Report, took time.Duration) {
	lockers := map[string]lock.Locker{}
	for name, l := range f.stores {
		lockers[name] = l
	}
	began := time.Now()
	r, err := Compare(t.Context(), lockers, f.Options)
	expect.OK(t, err)
	return r, time.Since(began)
}

func TestCompare_StoreDiesAtAnyTime_IsGivenUpWithinSeconds(t *testing.T) {
	expect.Slow(t)
	var healthy time.Duration
	virtualtime.Test(t, func(t *testing.T) { _, healthy = newFaultyStores(t, "a", "b").compare(t) })
	for how, die := range map[string]func(*locktest.Locker){
		"refusing": func(l *locktest.Locker) { l.Away(true) },
		"silent":   func(l *locktest.Locker) { l.Delay(time.Hour) },
	} {
		for at := time.Duration(0); at < healthy; at += 15*time.Millisecond + at/20 {
			virtualtime.Test(t, func(t *testing.T) {
				f := newFaultyStores(t, "a", "b")
				time.AfterFunc(at, func() { die(f.stores["b"]) })
				r, took := f.compare(t)
				diedInUse := at < took-100*time.Millisecond // the length of a healthy run varies
				if a, b := r.Results[0], r.Results[1]; took > healthy+10*time.Second || a.Failed != nil || a.Recovery == 0 || diedInUse && !errors.Is(b.Failed, lock.ErrUnavailable) {
					t.Fatalf("%s after %v: it took %v, and %v without the fault:\n%v", how, at, took, healthy, r)
				}
			})
		}
	}
}

func TestCompare_SeveralDeadFromTheStart_AreGivenUpTogether(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		f := newFaultyStores(t, "refusing", "silent", "peer")
		f.stores["refusing"].Away(true)
		f.stores["silent"].Delay(time.Hour)
		f.stores["peer"].CutOff(f.Peers["peer"])
		r, took := f.compare(t)
		for _, x := range r.Results {
			if took > 7*time.Second || !errors.Is(x.Failed, lock.ErrUnavailable) {
				t.Errorf("%s after %v: %v", x.Name, took, x.Failed)
			}
		}
	})
}

func TestCompare_SlowStoreOrShortOutage_IsMeasured(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		f := newFaultyStores(t, "slow", "restarting")
		f.TTL, f.Callers = 20*time.Second, 32
		f.stores["slow"].Delay(2 * time.Second)
		f.stores["restarting"].Away(true)
		time.AfterFunc(5*time.Second, func() { f.stores["restarting"].Away(false) })
		r, _ := f.compare(t)
		for _, x := range r.Results {
			if x.Failed != nil || x.OneName == 0 || x.Recovery < f.TTL/2 {
				t.Errorf("%+v", x)
			}
		}
	})
}

func TestCompare_RefusedTTL_IsReportedWithoutStartingAHolder(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		f := newFaultyStores(t, "a")
		f.TTL = time.Millisecond
		f.Kill = func(context.Context, string, string, time.Duration) (func() error, error) {
			return nil, errors.New("the holder did not start")
		}
		if r, _ := f.compare(t); !errors.Is(r.Results[0].Failed, lock.ErrInvalid) {
			t.Error(r)
		}
	})
}

func TestCompare_LockIsNeverFreed_GivesUp(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		f := newFaultyStores(t, "a")
		f.Prefix = "x/"
		_, err := f.stores["a"].Another().Acquire(t.Context(), "x/contended")
		expect.OK(t, err)
		if r, took := f.compare(t); took > time.Minute || !errors.Is(r.Results[0].Failed, context.DeadlineExceeded) {
			t.Errorf("after %v:\n%v", took, r)
		}
	})
}

// On Postgres, only a waiter that has just arrived gets a dead holder's lock at once.
func TestCompare_Recovery_IsThatOfAWaiterThatHasWaited(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		f := newFaultyStores(t, "a")
		var waited time.Duration
		start := f.Kill
		f.Kill = func(ctx context.Context, store, name string, ttl time.Duration) (func() error, error) {
			kill, err := start(ctx, store, name, ttl)
			began := time.Now()
			return func() error { waited = time.Since(began); return kill() }, err
		}
		f.compare(t)
		if waited < time.Second {
			t.Errorf("the holder was killed after %v", waited)
		}
	})
}
