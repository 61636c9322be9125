package migrate_test

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/config"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/leader"
)

func TestAcquire_BesideBusyCallersOfOneStore_EverybodyGetsTurns(t *testing.T) {
	inEachOrder(t, func(t *testing.T, _, _ *server) {
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Minute)
		defer cancel()
		var holders atomic.Int32
		var wg sync.WaitGroup
		for i, urls := range [][2]config.Secret{{oldURL}, {oldURL}, {oldURL}, {oldURL, newURL}, {newURL, oldURL}} {
			l := openURLs(t, urls[0]+"?ttl=8s", urls[1])
			wg.Go(func() {
				turns := 0
				for ctx.Err() == nil {
					_ = lock.Do(ctx, l, "n", func(context.Context, *lock.Handle) error {
						if holders.Add(1) > 1 {
							t.Error("two holders")
						}
						time.Sleep(5 * time.Second)
						holders.Add(-1)
						turns++
						return nil
					})
				}
				if turns < 4 {
					t.Errorf("instance %d had %d turns", i, turns)
				}
			})
		}
		wg.Wait()
	})
}

func TestAcquire_WaitEnds_SaysWhyAndLeavesNothing(t *testing.T) {
	inEachOrder(t, func(t *testing.T, old, next *server) {
		take(t, openURLs(t, oldURL, ""), "n", lock.Owner("rival"), lock.TTL(time.Hour))
		l := openURLs(t, oldURL, newURL)
		_, err := l.Acquire(expect.Context(t), "n", lock.MaxWait(20*time.Second))
		wantError(t, err, lock.ErrHeld, "rival")
		if next.isHeld(t, "n") {
			t.Error("the new store's lock is left after a timeout")
		}
		time.AfterFunc(time.Second, func() { old.down.Store(true) })
		_, err = l.Acquire(expect.Context(t), "n", lock.MaxWait(20*time.Second))
		wantError(t, err, lock.ErrUnavailable, "")
		if next.isHeld(t, "n") {
			t.Error("the new store's lock is left after an outage")
		}
		old.down.Store(false)
	})
}

func TestLeaderOf_CandidateHasOneOfItsLocks_IsNotTheLeader(t *testing.T) {
	inEachOrder(t, func(t *testing.T, _, _ *server) {
		h := take(t, openURLs(t, oldURL, ""), "n", lock.Owner("first"))
		l := openURLs(t, newURL+"?owner=next", oldURL)
		ctx, cancel := context.WithCancel(expect.Context(t))
		defer cancel()
		ended := make(chan error, 1)
		go func() {
			ended <- leader.Run(ctx, l, "n", func(ctx context.Context, _ leader.Term) error {
				<-ctx.Done()
				return nil
			})
		}()
		for _, want := range []string{"first", "next"} {
			time.Sleep(10 * time.Second)
			if e, err := leader.Of(ctx, l, "n"); e == nil || e.Owner != want {
				t.Errorf("leader %+v, %v, want %s", e, err, want)
			}
			expect.OK(t, h.Release(ctx))
		}
		cancel()
		expect.OK(t, <-ended)
	})
}

func TestAll_OneNameIsHeldOnOneStore_WaitsAndHoldsAllOnBoth(t *testing.T) {
	inEachOrder(t, func(t *testing.T, old, next *server) {
		rival, names := take(t, openURLs(t, oldURL, ""), "y"), []string{"y", "x"}
		time.AfterFunc(time.Minute, func() { _ = rival.Release(t.Context()) })
		_, err := lock.All(expect.Context(t), openURLs(t, oldURL, newURL), names)
		expect.OK(t, err)
		for _, name := range names {
			if rival.Err() == nil || !old.isHeld(t, name) || !next.isHeld(t, name) {
				t.Errorf("%s is not held alone on both stores", name)
			}
		}
	})
}
