package zookeeper

import (
	"errors"
	"path"
	"strings"
	"testing"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func TestPrefixSpellings(t *testing.T) {
	t.Parallel()
	z := testserver.NeedZooKeeper(t, testserver.ZooKeeperOptions{Own: true})
	try := func(scheme, rest string) error {
		l, err := lock.Open(t.Context(), scheme+"://"+z.Addrs()[0]+rest+"tick=200ms")
		if err != nil {
			return err
		}
		t.Cleanup(func() { must(t, l.Close()) })
		_, err = l.TryAcquire(t.Context(), "n")
		return err
	}
	for prefix, path := range map[string]string{"": "", "shop": "/shop", "shop:": "/shop:", "team/app": "/team/app", "/team/": "/team"} {
		must(t, try("zk", "?prefix="+prefix+"&"))
		for _, rest := range []string{path + "?", path + "?prefix=" + prefix + "&"} {
			if err := try("zookeeper", rest); !errors.Is(err, lock.ErrHeld) {
				t.Errorf("%s: got %v, want ErrHeld", rest, err)
			}
		}
	}
	for _, rest := range []string{"/a?prefix=b&", "?prefix=a//b&", "?prefix=..&", "?prefix=a~&", "?prefx=a&"} {
		if err := try("zk", rest); !errors.Is(err, lock.ErrInvalid) || !strings.Contains(err.Error(), "prefix") {
			t.Errorf("%s: got %v, want ErrInvalid", rest, err)
		}
	}
}

func FuzzURL(f *testing.F) {
	for _, seed := range []string{"", "/a?prefix=b", "?prefix=/team/app/&acl=creator", "/a/../b", ":1,[::1]/%7E?tick=-1s&acl=open"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, rest string) {
		var o Options
		if !expect.ValidURL(t, "zk://app:"+expect.Secret+"@127.0.0.1", rest, func(u *driver.URL) (err error) { o, err = parseOptions(u); return err }) {
			return
		}
		if !path.IsAbs(o.Prefix) || o.Prefix == "/" || path.Clean(o.Prefix) != o.Prefix || strings.Contains(o.Prefix, "~") || o.Tick <= 0 || len(o.ownACL()) == 0 {
			t.Errorf("%q was accepted with prefix %q, tick %v and ACL %v", rest, o.Prefix, o.Tick, o.ACL)
		}
	})
}
