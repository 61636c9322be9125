package storetest_test

import (
	"context"
	"errors"
	"os"
	"sync"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/storetest"
)

// onEachReplicated runs test on the five stores at once, because it mostly waits.
func onEachReplicated(t *testing.T, test func(*testing.T, *storetest.Store)) {
	t.Helper()
	temp, err := os.MkdirTemp("", "") // the user postgres cannot enter t.TempDir
	expect.OK(t, err)
	expect.OK(t, os.Chmod(temp, 0o755))
	t.Setenv("TMPDIR", temp)
	var stores sync.WaitGroup
	for _, kind := range storetest.All() {
		stores.Go(func() {
			storetest.RunReplicated(t, test, kind)
		})
	}
	stores.Wait()
	if err := os.Remove(temp); err != nil {
		t.Errorf("the servers have left files: %v", err)
	}
}

func TestFailover_Leader_IsReplacedBehindLinks(t *testing.T) {
	setDeveloperShell(t)
	onEachReplicated(t, func(t *testing.T, s *storetest.Store) {
		before, _ := mustAcquire(t, s.Locker(t), "before").Token()
		linked, cutOff := s.Link(t)
		twiceLinked, _ := linked.Link(t)
		lockers := []lock.Locker{linked.Locker(t), twiceLinked.Locker(t)}
		s.Failover(t)
		for _, l := range lockers {
			h := mustAcquire(t, l, "after")
			if after, _ := h.Token(); after <= before {
				t.Errorf("the token after the failover is %v, want more than %v", after, before)
			}
			expect.OK(t, h.Release(t.Context()))
		}
		cutOff()
		for _, l := range lockers {
			checkUnreachable(t, func(ctx context.Context) error { // Sentinels have not led it past the link
				_, err := l.TryAcquire(ctx, "free")
				return err
			})
		}
		callFails(t, linked.Failover, "lost its leader already")
		callFails(t, func(t testing.TB) { s.Crash(t) }, "use Failover")
	})
}

func TestStopReplication_EndOfTheTest_ResumesIt(t *testing.T) {
	var urls sync.Map
	onEachReplicated(t, func(t *testing.T, s *storetest.Store) {
		urls.Store(s.Kind, s.ServerURL)
		strict := *s
		if s.Kind == storetest.Redis {
			strict.URL += "&replicas=1"
		}
		locker := strict.Locker(t)
		t.Run("stopped", func(t *testing.T) {
			s.StopReplication(t)
			s.StopReplication(t) // changes nothing
			_, err := locker.Acquire(expect.Context(t), "stopped", lock.MaxWait(3*time.Second))
			if granted := err == nil; granted != (s.Kind == storetest.Postgres) || errors.Is(err, lock.ErrInvalid) {
				t.Errorf("without replication: %v", err)
			}
		})
		mustAcquire(t, locker, "resumed")
	})
	for _, url := range urls.Range {
		checkStopped(t, url.(string))
	}
}

func TestFailover_LoneServer_IsRefused(t *testing.T) {
	s := storetest.Start(t, storetest.Redis)
	callFails(t, s.Failover, "StartReplicated")
	callFails(t, s.StopReplication, "StartReplicated")
}
