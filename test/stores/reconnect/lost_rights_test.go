//go:build linux

package reconnect

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-zookeeper/zk"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/test/internal/catalog"
)

const (
	rightsTTL = 4 * time.Second
	// freedWithin is generous, for a busy machine. A Locker that breaks the rule blocks the lock for ever.
	freedWithin = 6 * rightsTTL
)

// revocation returns a login that keeps its rights, and a function that takes those of catalog.User away.
type revocation func(t *testing.T, d *catalog.Deployment) (rival string, revoke func())

// A holder that loses its rights frees its lock within about two TTLs.
func TestLostRights_LockIsFreed_Long(t *testing.T) {
	for _, c := range []struct {
		store, way string
		prepare    revocation
	}{
		{"redis", "user-deleted", redisACL("DELUSER", catalog.User)},
		{"redis", "no-commands", redisACL("SETUSER", catalog.User, "-@all")},
		{"redlock", "user-deleted", redisACL("DELUSER", catalog.User)},
		{"redlock", "no-keys", redisACL("SETUSER", catalog.User, "resetkeys")},
		{"etcd", "user-deleted", deleteEtcdUser},
		{"etcd", "read-only", makeEtcdReadOnly},
		{"zookeeper", "acl-changed", changeZooKeeperACL},
		{"postgres", "no-login", postgresSQL("ALTER ROLE app NOLOGIN")},
		{"postgres", "no-unlock", postgresSQL("REVOKE EXECUTE ON FUNCTION pg_advisory_unlock(bigint) FROM PUBLIC")},
		{"postgres-table", "read-only", postgresSQL("REVOKE INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA public FROM app")},
	} {
		t.Run(c.store+"/"+c.way, func(t *testing.T) {
			t.Parallel()
			lostRights(t, catalog.Named(c.store), c.prepare)
		})
	}
}

// lostRights gives each scenario a Locker of its own, and a lock that is named after it.
func lostRights(t *testing.T, s catalog.Setup, prepare revocation) {
	d := s.Deploy(t, catalog.Options{Tuned: true})
	if s.Name == "redlock" {
		d.URL = catalog.WithQuery(d.URL, "quarantine=off&node_timeout=1s")
	}
	user, revoke := prepare(t, d)
	rivalURL := strings.Replace(d.URL, "//"+catalog.User+":", "//"+user+":", 1)
	rival, previous := open(t, s, rivalURL), open(t, s, rivalURL)
	ttl := lock.TTL(rightsTTL)
	acquire := func(l lock.Locker, name string) *lock.Handle {
		h, err := l.Acquire(bounded(t), name, ttl)
		must(t, err)
		return h
	}

	ctx, cancel := context.WithCancel(bounded(t))
	var background sync.WaitGroup
	defer background.Wait()
	defer cancel()
	// openBusy returns a Locker whose other claims may keep a shared lease or session alive.
	openBusy := func(name string) lock.Locker {
		l := open(t, s, d.URL)
		acquire(l, name+"/held")
		acquire(previous, name+"/awaited")
		background.Go(func() {
			for ctx.Err() == nil {
				_, _ = l.Acquire(ctx, name+"/awaited", ttl)
				time.Sleep(rightsTTL / 20)
			}
		})
		return l
	}

	kept := acquire(open(t, s, d.URL), "kept")
	released := acquire(open(t, s, d.URL), "released")
	releasedBusy := acquire(openBusy("released-busy"), "released-busy")
	beforeWaiter, waiter := acquire(previous, "waiter"), openBusy("waiter")
	background.Go(func() {
		if h, err := waiter.Acquire(ctx, "waiter", ttl); err == nil {
			_ = h.Release(ctx)
		}
	})
	time.Sleep(rightsTTL / 4) // for the waiters to queue, which not every store shows

	revoke()
	wantFree := func(name string) {
		if _, err := rival.Acquire(bounded(t), name, ttl, lock.MaxWait(freedWithin)); err != nil {
			t.Errorf("%s: the rival has not got the lock: %v", name, err)
		}
	}
	var scenarios sync.WaitGroup
	for _, h := range []*lock.Handle{released, releasedBusy, beforeWaiter} {
		scenarios.Go(func() {
			_ = h.Release(t.Context()) // the store may refuse it
			wantFree(h.Name())
		})
	}
	scenarios.Go(func() {
		// The holder may keep its lock if the store still lets it renew.
		_, err := rival.Acquire(bounded(t), kept.Name(), ttl, lock.MaxWait(2*rightsTTL))
		switch trusted := kept.Err() == nil; {
		case err == nil && trusted:
			t.Error("kept: two holders")
		case err != nil && trusted:
			_ = kept.Release(t.Context())
			wantFree(kept.Name())
		case err != nil:
			wantFree(kept.Name())
		}
	})
	scenarios.Wait()
}

func redisACL(args ...any) revocation {
	return func(t *testing.T, d *catalog.Deployment) (string, func()) {
		r := d.Admin.(*catalog.Redis)
		return catalog.FencedUser, func() {
			for _, server := range r.Masters {
				must(t, r.Client(t, server).Do(bounded(t), append([]any{"ACL"}, args...)...).Err())
			}
		}
	}
}

func postgresSQL(statement string) revocation {
	return func(t *testing.T, d *catalog.Deployment) (string, func()) {
		p := d.Admin.(*catalog.Postgres)
		return "postgres", func() { p.Exec(t, p.Primary, statement) }
	}
}

func deleteEtcdUser(t *testing.T, d *catalog.Deployment) (string, func()) {
	admin := d.Admin.(*catalog.Etcd).Client(t)
	return "root", func() {
		_, err := admin.UserDelete(bounded(t), catalog.User)
		must(t, err)
	}
}

func makeEtcdReadOnly(t *testing.T, d *catalog.Deployment) (string, func()) {
	admin := d.Admin.(*catalog.Etcd).Client(t)
	user, err := admin.UserGet(bounded(t), catalog.User)
	must(t, err)
	role, err := admin.RoleGet(bounded(t), user.Roles[0])
	must(t, err)
	return "root", func() {
		keys, read := role.Perm[0], clientv3.PermissionType(clientv3.PermRead)
		_, err := admin.RoleGrantPermission(bounded(t), user.Roles[0], string(keys.Key), string(keys.RangeEnd), read)
		must(t, err)
	}
}

// changeZooKeeperACL first adds the administrator to the ACL of the prefix, and later removes the user.
func changeZooKeeperACL(t *testing.T, d *catalog.Deployment) (string, func()) {
	z := d.Admin.(*catalog.ZooKeeper)
	admin := z.Client(t)
	must(t, admin.AddAuth("digest", []byte(catalog.User+":"+catalog.Password)))
	adminOnly := zk.DigestACL(zk.PermAll, "admin", catalog.Password)
	setACLBelow(t, admin, z.Root, append(zk.DigestACL(zk.PermAll, catalog.User, catalog.Password), adminOnly...))
	return "admin", func() { setACLBelow(t, admin, z.Root, adminOnly) }
}

// setACLBelow does what setAcl -R does.
func setACLBelow(t *testing.T, c *zk.Conn, node string, acl []zk.ACL) {
	var children []string
	_, err := c.SetACL(node, acl, -1)
	if err == nil {
		children, _, err = c.Children(node)
	}
	if !errors.Is(err, zk.ErrNoNode) {
		must(t, err)
	}
	for _, child := range children {
		setACLBelow(t, c, node+"/"+child, acl)
	}
}
