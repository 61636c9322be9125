package zookeeper

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/go-zookeeper/zk"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func TestAcquire_ExistingNodes(t *testing.T) {
	t.Parallel()
	z := testserver.NeedZooKeeper(t, testserver.ZooKeeperOptions{Own: true})
	c := admin(t, z)
	must(t, c.AddAuth("digest", []byte("admin:secret")))
	digests := func(perms int32, passwords ...string) []zk.ACL {
		acl := zk.DigestACL(zk.PermAll, "admin", "secret")
		for _, password := range passwords {
			acl = append(acl, zk.DigestACL(perms, "app", password)...)
		}
		return acl
	}
	create := func(t *testing.T, path, data string, acl []zk.ACL) {
		t.Helper()
		_, err := c.Create(path, []byte(data), 0, acl)
		must(t, err)
	}
	as := func(t *testing.T, prefix, password string) lock.Locker {
		t.Helper()
		return lockerOn(t, z.Addrs(), Options{Tick: z.Tick, Prefix: prefix, User: "app", Password: password})
	}

	t.Run("a prefix with two passwords", func(t *testing.T) {
		create(t, "/two", "", digests(zk.PermAll, "old", "new"))
		h, err := as(t, "/two", "old").Acquire(expect.Context(t), "job")
		must(t, err)
		rotated := as(t, "/two", "new")
		if _, err := rotated.TryAcquire(t.Context(), "job"); !errors.Is(err, lock.ErrHeld) {
			t.Fatalf("got %v, want ErrHeld", err)
		}
		waiter := expect.InBackground(t, rotated, "job")
		within(t, waitLimit, "one waits", func() bool { return len(childrenOf(t, c, "/two/job~")) == 2 })
		must(t, h.Release(t.Context()))
		must(t, expect.Next(t, "the waiter", waiter).Release(t.Context()))
	})

	t.Run("a password that is added later", func(t *testing.T) {
		create(t, "/later", "", digests(zk.PermAll, "old"))
		old := as(t, "/later", "old")
		_, err := old.Acquire(expect.Context(t), "job")
		must(t, err)
		want := digests(zk.PermAll, "old", "new")
		_, err = c.SetACL("/later", want, anyVersion)
		must(t, err)
		if _, err := as(t, "/later", "new").TryAcquire(t.Context(), "job"); !errors.Is(err, lock.ErrUnavailable) || errors.Is(err, lock.ErrRefused) {
			t.Errorf("got %v, want only ErrUnavailable", err)
		}
		within(t, waitLimit, "new nodes have the new ACL", func() bool {
			name := time.Now().Format("150405.000000")
			_, err := old.Acquire(expect.Context(t), name)
			must(t, err)
			got, _, err := c.GetACL("/later/" + name + "~")
			must(t, err)
			return slices.Equal(got, want)
		})
	})

	t.Run("a prefix whose digests are masked", func(t *testing.T) {
		create(t, "/masked", "", digests(zk.PermAll&^zk.PermAdmin, "old"))
		h, err := as(t, "/masked", "old").Acquire(expect.Context(t), "job")
		must(t, err)
		must(t, h.Confirm(t.Context()))
		must(t, h.Release(t.Context()))
	})

	t.Run("parents of the prefix stay open to others", func(t *testing.T) {
		as(t, "/apps/eu/billing", "billing")
		_, err := as(t, "/apps/eu/shop", "shop").Acquire(expect.Context(t), "job")
		must(t, err)
		if _, _, err := c.Children("/apps/eu/billing"); !errors.Is(err, zk.ErrNoAuth) {
			t.Errorf("another user reads the prefix: %v", err)
		}
	})

	t.Run("a queue's node keeps its data", func(t *testing.T) {
		create(t, "/data", "", zk.WorldACL(zk.PermAll))
		create(t, "/data/job~", "a note", zk.WorldACL(zk.PermAll))
		h, err := as(t, "/data", "old").Acquire(expect.Context(t), "job", lock.WithToken())
		must(t, err)
		data, stat, err := c.Get("/data/job~")
		must(t, err)
		if token, _ := h.Token(); string(data) != "a note" || stat.Version != 0 || int64(token) != stat.Pzxid {
			t.Errorf("the node has %q and %+v, the token is %d", data, stat, token)
		}
	})
}
