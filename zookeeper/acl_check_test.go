package zookeeper

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/go-zookeeper/zk"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/contract"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/storekit/checkup"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func TestOpenAndCheckup_Permissions(t *testing.T) {
	t.Parallel()
	z := testserver.NeedZooKeeper(t, testserver.ZooKeeperOptions{Own: true})
	root := admin(t, z)
	must(t, root.AddAuth("digest", []byte("admin:secret")))
	app := func(perms int32) []zk.ACL { return zk.DigestACL(perms, "app", "given") }
	otherPassword := zk.DigestACL(zk.PermAll, "app", "other")
	for name, c := range map[string]struct {
		acl           []zk.ACL
		below         string
		open, finding string
	}{
		"all":            {app(zk.PermAll), "", "works", ""},
		"create-read":    {app(zk.PermCreate | zk.PermRead), "", "works", ": delete, write, admin"},
		"reader":         {app(zk.PermRead), "", "warns", ": create, delete, write, admin"},
		"world-reader":   {zk.WorldACL(zk.PermRead), "", "warns", ": create, delete, write, admin"},
		"wrong":          {otherPassword, "", "fails", ": create, delete, read, write, admin"},
		"wrong-readable": {slices.Concat(otherPassword, zk.WorldACL(zk.PermRead)), "", "fails", ": create, delete, write, admin"},
		"new":            {app(zk.PermAll), "/a/b", "works", ""},
		"new-forbidden":  {app(zk.PermRead), "/a/b", "fails", "may not create it in /new-forbidden"},
	} {
		t.Run(name, func(t *testing.T) {
			ctx := expect.Context(t)
			_, err := root.Create("/"+name, nil, 0, slices.Concat(c.acl, zk.DigestACL(zk.PermAll, "admin", "secret")))
			must(t, err)
			o := Options{Tick: z.Tick, Prefix: "/" + name + c.below, User: "app", Password: "given"}
			st, err := newStore(contract.WithReadOnly(ctx), z.Addrs(), o, nil)
			must(t, err)
			all, err := st.Checkup(ctx)
			must(t, errors.Join(err, st.Close()))
			var got checkup.Finding
			for _, f := range all {
				if strings.Contains(f.What, o.Prefix) {
					got = f
				}
			}
			if !strings.HasSuffix(got.What, c.finding) || (got.What == "") != (c.finding == "") || got.Grave == (c.open == "works") {
				t.Errorf("got %+v, want %q", got, c.finding)
			}
			if _, stat, err := root.Get("/" + name); err != nil || stat.Version != 0 || stat.Cversion != 0 {
				t.Errorf("after the check the node has %+v, %v", stat, err)
			}

			st, err = newStore(ctx, z.Addrs(), o, nil)
			if c.open == "fails" {
				if !errors.Is(err, lock.ErrRefused) {
					t.Errorf("got %v, want ErrRefused", err)
				}
				return
			}
			must(t, err)
			l, err := lock.New(st)
			must(t, err)
			defer l.Close()
			_, err = lock.Inspect(ctx, l, "n")
			must(t, err)
			_, err = l.TryAcquire(ctx, "n")
			if works := c.open == "works"; (err == nil) != works || (len(st.Warnings()) == 0) != works {
				t.Errorf("TryAcquire: %v; warnings: %q", err, st.Warnings())
			}
		})
	}
}
