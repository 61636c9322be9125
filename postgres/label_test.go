package postgres

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/leader"
	"github.com/interlock-go/lock/postgres/internal/pgkeys"
)

// campaign runs a candidate. elected gets the Handle of its term, which lasts until resign.
func campaign(t *testing.T, l lock.Locker, name, owner string) (elected <-chan *lock.Handle, resign func()) {
	ctx, cancel := context.WithCancel(t.Context())
	handles, done := make(chan *lock.Handle, 1), make(chan error, 1)
	go func() {
		done <- leader.Run(ctx, l, name, func(ctx context.Context, _ leader.Term) error {
			h, _ := lock.FromContext(ctx)
			handles <- h
			<-ctx.Done()
			return nil
		}, leader.LockOptions(lock.Owner(owner)), leader.MayOverlap())
	}()
	return handles, func() { cancel(); must(t, receive(t, done)) }
}

func receive[T any](t *testing.T, c <-chan T) (v T) {
	t.Helper()
	select {
	case v = <-c:
	case <-time.After(time.Minute):
		t.Fatal("waited a minute for a term to begin or end")
	}
	return v
}

func wantLeader(t *testing.T, l lock.Locker, name, owner string) lock.Entry {
	t.Helper()
	e, err := leader.Of(t.Context(), l, name)
	if must(t, err); e == nil || e.Owner != owner {
		t.Fatalf("the leader of %s is %+v, want %q", name, e, owner)
	}
	return *e
}

func TestLabel_Elections(t *testing.T) {
	t.Parallel()
	server := own(t)
	admin := poolOf(t, server.URL())
	_, err := admin.Exec(t.Context(), "CREATE ROLE follower LOGIN")
	must(t, err)
	follower := lockerOn(t, strings.Replace(server.URL(), "//postgres@", "//follower@", 1), Options{})
	labelLocks := func(t *testing.T) (n int) {
		t.Helper()
		must(t, admin.QueryRow(t.Context(), "SELECT count(*) FROM pg_locks l WHERE locktype = 'advisory' AND "+pgkeys.IsLabelSQL+notStamp).Scan(&n))
		return n
	}

	for name, url := range map[string]string{"direct": server.URL(), "PgBouncer": testserver.NeedPgBouncer(t, server, "session").URL()} {
		t.Run(name, func(t *testing.T) {
			a, b := lockerOn(t, url, Options{}), lockerOn(t, url, Options{})
			ordinary, err := a.Acquire(expect.Context(t), "ordinary", lock.Owner("a")) // it keeps the session
			must(t, err)
			if n := labelLocks(t); n != 0 {
				t.Fatalf("an ordinary lock has %d locks of a label", n)
			}

			elected, resignOther := campaign(t, a, "other", "")
			receive(t, elected)
			var before lock.Entry
			for _, owner := range []string{"web-1:8080", "web-1:8080", "ü\x00'\n", strings.Repeat("\xff", lock.MaxOwnerLen)} {
				elected, resign := campaign(t, a, "e", owner)
				receive(t, elected)
				e := wantLeader(t, follower, "e", owner)
				if e.ID == before.ID || time.Since(e.Since).Abs() > time.Minute {
					t.Errorf("%+v follows %+v", e, before)
				}
				if before.ID != "" && !errors.Is(lock.Break(t.Context(), follower, before), lock.ErrReleased) {
					t.Error("Break did not notice that the term was over")
				}
				wantLeader(t, follower, "ordinary", "")
				before = e
				resign()
			}

			elected, resign := campaign(t, a, "e", "a")
			receive(t, elected)
			elected, resignB := campaign(t, b, "e", "b")
			within(t, time.Minute, "b to wait", func() bool { pids, _ := locked(t.Context(), admin, "e"); return len(pids) == 2 })
			resign()
			receive(t, elected)
			wantLeader(t, follower, "e", "b")
			resignB()
			resignOther()
			within(t, time.Minute, "the labels to be freed", func() bool { return labelLocks(t) == 0 }) // Run does not wait for a slow release
			must(t, ordinary.Release(t.Context()))
		})
	}

	t.Run("Break", func(t *testing.T) {
		l := lockerOn(t, server.URL(), Options{})
		elected, resign := campaign(t, l, "e", "a")
		defer resign()
		h := receive(t, elected)
		must(t, lock.Break(t.Context(), l, wantLeader(t, l, "e", "a")))
		receive(t, h.Context().Done())
	})

	t.Run("a revoked function", func(t *testing.T) {
		_, err := admin.Exec(t.Context(), "REVOKE EXECUTE ON FUNCTION pg_advisory_unlock_shared(int, int) FROM PUBLIC")
		must(t, err)
		ordinary, err := follower.Acquire(expect.Context(t), "ordinary", lock.WithToken())
		must(t, err)
		elected, resign := campaign(t, follower, "unlabelled", "a")
		receive(t, elected)
		wantLeader(t, follower, "unlabelled", "")
		resign()
		must(t, ordinary.Confirm(t.Context()))
	})
}
