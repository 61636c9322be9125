//go:build unix

package acceptance

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/engine/settings"
	"github.com/interlock-go/lock/internal/feature/private"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/test/internal/catalog"
)

const membersLock = "group/members"

// joinMembers takes the lock by which leader.Spread counts a process.
func joinMembers(t *testing.T, l lock.Locker) *lock.Handle {
	t.Helper()
	kind := lock.Shared()
	if !l.Guarantees().Shared {
		kind = lock.Slots(driver.MaxNumberedSlots)
	}
	h, err := l.Acquire(bounded(t), membersLock, settings.Membership(), kind)
	must(t, err)
	return h
}

func memberIDs(t *testing.T, l lock.Locker) []string {
	t.Helper()
	ids, err := private.HolderIDs(bounded(t), l, membersLock)
	must(t, err)
	return ids
}

// deployBehindProxies also returns a proxy for each server.
func deployBehindProxies(t *testing.T, store string) (d *deployment, proxies []*faultproxy.Proxy) {
	d = deploy(t, stores[store], catalog.Options{Route: func(addr string) string {
		p, err := faultproxy.New(addr)
		must(t, err)
		t.Cleanup(p.Close)
		proxies = append(proxies, p)
		return p.Addr()
	}})
	return d, proxies
}

func TestHolderIDs_EveryStore_AgreeWithTheHolders(t *testing.T) {
	t.Parallel()
	for store, setup := range stores {
		t.Run(store, func(t *testing.T) {
			t.Parallel()
			url := deploy(t, setup, catalog.Options{}).URL
			if store == "redlock" {
				url = catalog.WithQuery(url, "quarantine=off")
			}
			followHolders(t, url)
		})
	}
}

func followHolders(t *testing.T, url string) {
	lockers := []lock.Locker{open(t, url)} // the first holds nothing
	allSee := func(when string, ids []string) {
		t.Helper()
		for i, l := range lockers {
			if got, want := memberIDs(t, l), slices.Sorted(slices.Values(ids)); !slices.Equal(got, want) {
				t.Fatalf("%s, Locker %d sees %q, want %q", when, i, got, want)
			}
		}
	}
	var handles []*lock.Handle
	var ids []string // of handles
	join := func() {
		l := open(t, url)
		lockers, handles = append(lockers, l), append(handles, joinMembers(t, l))
		added := slices.DeleteFunc(memberIDs(t, l), func(id string) bool { return slices.Contains(ids, id) })
		if len(added) != 1 {
			t.Fatalf("a new holder has added %q to %q", added, ids)
		}
		ids = append(ids, added[0])
	}

	allSee("before the lock exists", nil)
	for range 3 {
		join()
		must(t, handles[0].Confirm(bounded(t)))
		allSee("after a join and a renewal", ids)
	}
	must(t, handles[0].Release(bounded(t)))
	allSee("after a release", ids[1:])
	join()
	allSee("after a replacement", ids[1:])
	if lockers[0].Guarantees().Shared {
		whileWriterWaits(t, lockers[0], func() { allSee("while a writer waits", ids[1:]) })
	}
	for _, h := range handles {
		must(t, h.Release(bounded(t)))
	}
	allSee("after the last release", nil)
}

// whileWriterWaits repeats check during a wait, since not every store shows when that has begun.
func whileWriterWaits(t *testing.T, l lock.Locker, check func()) {
	result := make(chan error, 1)
	ctx := bounded(t)
	go func() {
		_, err := l.Acquire(ctx, membersLock, lock.MaxWait(2*time.Second))
		result <- err
	}()
	await(t, "the writer to give up", func() bool { check(); return len(result) > 0 })
	if <-result == nil {
		t.Fatal("a writer got the lock beside readers")
	}
	await(t, "the writer to leave the queue", func() bool {
		entries, err := lock.Inspect(ctx, l, membersLock)
		must(t, err)
		return !slices.ContainsFunc(entries, func(e lock.Entry) bool { return e.Waits })
	})
}

func TestHolderIDs_NoFurtherConnection_CountsAndKeepsLocks(t *testing.T) {
	t.Parallel()
	for _, store := range []string{"postgres", "mysql"} {
		t.Run(store, func(t *testing.T) {
			t.Parallel()
			d, proxies := deployBehindProxies(t, store)
			l := open(t, d.URL)
			h := joinMembers(t, l)
			switch admin := d.Admin.(type) {
			case *catalog.Postgres:
				admin.Exec(t, admin.Primary, "ALTER ROLE "+catalog.User+" CONNECTION LIMIT 1")
			case *catalog.MySQL:
				admin.Exec(t, admin.Primary, "ALTER USER "+catalog.User+" WITH MAX_USER_CONNECTIONS -1") // MariaDB's "none"
			}
			if ids := memberIDs(t, l); len(ids) != 1 {
				t.Errorf("the holders are %q, want one", ids)
			}

			proxies[0].SetMode(faultproxy.HoldRequests)
			ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
			defer cancel()
			if _, err := private.HolderIDs(ctx, l, membersLock); !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("a read without an answer returned %v", err)
			}
			proxies[0].SetMode(faultproxy.Pass)
			must(t, h.Confirm(bounded(t)))
		})
	}
}
