package zookeeper

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/go-zookeeper/zk"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// setACLBelow does what setAcl -R does.
func setACLBelow(t *testing.T, c *zk.Conn, node string, acl []zk.ACL) {
	t.Helper()
	_, err := c.SetACL(node, acl, anyVersion)
	must(t, ignoreNoNode(err))
	for _, child := range childrenOf(t, c, node) {
		setACLBelow(t, c, node+"/"+child, acl)
	}
}

func TestLostRights_ACLChanged(t *testing.T) {
	t.Parallel()
	newOnly := zk.DigestACL(zk.PermAll, "app", "new")
	both := append(zk.DigestACL(zk.PermAll, "app", "old"), newOnly...)
	oldReads := append(zk.DigestACL(zk.PermRead, "app", "old"), newOnly...)
	// open returns Lockers with the old and the new password, and a function that changes the ACL.
	open := func(t *testing.T) (old, rival lock.Locker, setACL func([]zk.ACL)) {
		t.Parallel()
		z, o := sharedServer(t)
		c := admin(t, z)
		must(t, c.AddAuth("digest", []byte("app:new")))
		_, err := c.Create(o.Prefix, nil, 0, both)
		must(t, err)
		as := func(password string) lock.Locker {
			return lockerOn(t, z.Addrs(), Options{Tick: o.Tick, Prefix: o.Prefix, User: "app", Password: password})
		}
		return as("old"), as("new"), func(acl []zk.ACL) { setACLBelow(t, c, o.Prefix, acl) }
	}
	acquire := func(t *testing.T, l lock.Locker, name string, ttl time.Duration) *lock.Handle {
		t.Helper()
		h, err := l.Acquire(expect.Context(t), name, lock.TTL(ttl), lock.MaxWait(waitLimit))
		must(t, err)
		return h
	}
	releaseIsRefused := func(t *testing.T, h *lock.Handle) {
		t.Helper()
		if err := h.Release(t.Context()); !errors.Is(err, lock.ErrRefused) {
			t.Errorf("Release: got %v, want ErrRefused", err)
		}
	}

	t.Run("a lost lock", func(t *testing.T) {
		old, rival, setACL := open(t)
		h := acquire(t, old, "job", shortTTL)
		setACL(newOnly)
		acquire(t, rival, "job", ttl)
		if h.Err() == nil {
			t.Error("two holders")
		}
	})
	t.Run("a released lock ends before its TTL", func(t *testing.T) {
		old, rival, setACL := open(t)
		h := acquire(t, old, "job", ttl)
		setACL(newOnly)
		releaseIsRefused(t, h)
		acquire(t, rival, "job", ttl)
	})
	t.Run("a released lock beside one that is still renewed", func(t *testing.T) {
		old, rival, setACL := open(t)
		const ttl = 2 * shortTTL
		h, other := acquire(t, old, "job", ttl), acquire(t, old, "other", ttl)
		setACL(oldReads)
		_ = h.Release(t.Context()) // refused, or lost on a busy machine
		acquire(t, rival, "job", ttl)
		if other.Err() == nil {
			t.Error("the other lock is still trusted, though its session has ended")
		}
	})
	t.Run("rights that come back cost no other lock", func(t *testing.T) {
		old, rival, setACL := open(t)
		h, other := acquire(t, old, "job", ttl), acquire(t, old, "other", ttl)
		setACL(newOnly)
		releaseIsRefused(t, h)
		setACL(both)
		acquire(t, rival, "job", ttl)
		must(t, other.Confirm(t.Context()))
	})
}

func TestLostRights_LoginEnforced(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ holder, rival, settings string }{
		"enforce.auth":    {rival: "app:secret@", settings: "enforce.auth.enabled=true\nenforce.auth.schemes=digest\n"},
		"digest disabled": {holder: "app:secret@", settings: "DigestAuthenticationProvider.enabled=false\n"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			z := testserver.NeedZooKeeper(t, testserver.ZooKeeperOptions{Own: true})
			config := filepath.Join(testserver.NeedDir(t, z.Members[0]), "zoo.cfg")
			acquire := func(login string) *lock.Handle {
				l, err := lock.Open(t.Context(), strings.Replace(z.URL(), "//", "//"+login, 1)+"&acl=open", lock.TTL(shortTTL))
				must(t, err)
				t.Cleanup(func() { _ = l.Close() }) // the holder cannot release
				h, err := l.Acquire(expect.Context(t), "job", lock.MaxWait(waitLimit))
				must(t, err)
				return h
			}
			h := acquire(c.holder)
			text, err := os.ReadFile(config)
			must(t, err)
			must(t, os.WriteFile(config, append(text, c.settings...), 0o600))
			must(t, z.Restart())
			acquire(c.rival)
			if h.Err() == nil {
				t.Error("two holders")
			}
		})
	}
}
