package postgres

import (
	"fmt"
	"testing"
	"time"

	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/postgres/internal/pgerr"
	"github.com/interlock-go/lock/postgres/internal/pgsession"
)

// A server's process frees its liveness key before its other locks, and may be descheduled in
// between. Here the session stays in that state.
func TestRelease_BrokenSessionIsConfirmedOnlyOnceItsLockIsFree(t *testing.T) {
	t.Parallel()
	db := databaseFor(t)
	proxy, url := via(t, db)
	st := storeOn(t, url, Options{})
	holder := expect.Take(t, st, "n")
	s := holder.Data.(*claimState).s
	_, err := s.value(t.Context(), pgsession.Unguarded("test_exit", fmt.Sprintf("SELECT pg_advisory_unlock(%d, %d)", s.LivenessKey>>31, s.LivenessKey&(1<<31-1))))
	must(t, err)
	finishExit := proxy.Overtake()
	defer finishExit()
	s.Stop(pgerr.ErrTimeout)
	select {
	case <-s.terminated:
		if pids, err := locked(t.Context(), poolOf(t, db.URL()), "n"); err != nil || len(pids) > 0 {
			t.Fatalf("the lock counts as free while process %v has it (%v)", pids, err)
		}
	case <-time.After(time.Second):
	}
	finishExit()
	select {
	case <-s.terminated:
	case <-time.After(20 * time.Second):
		t.Fatal("the release was not confirmed")
	}
	expect.Free(t, expect.Take(t, st, "n"))
}
