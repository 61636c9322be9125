package zookeeper

import (
	"context"
	"errors"
	"math/rand/v2"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-zookeeper/zk"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

const hard = "pa:ss/@é#?"

func login(addr, password, rest string) string {
	return "zookeeper://user:" + strings.ReplaceAll(url.QueryEscape(password), "+", "%20") + "@" + addr + rest + "?tick=200ms"
}

// protected is a server with a node that only the user may touch.
func protected(t *testing.T) *testserver.ZooKeeper {
	z := testserver.NeedZooKeeper(t, testserver.ZooKeeperOptions{Own: true})
	_, err := admin(t, z).Create("/app", nil, 0, zk.DigestACL(zk.PermAll, "user", hard))
	must(t, err)
	return z
}

func TestUsers(t *testing.T) {
	t.Parallel()
	z := protected(t)
	addr := z.Addrs()[0]
	l, err := lock.Open(t.Context(), login(addr, hard, "/app"))
	must(t, err)
	h, err := l.Acquire(expect.Context(t), "n")
	must(t, err)
	if _, _, err := admin(t, z).Children("/app/n~"); !errors.Is(err, zk.ErrNoAuth) {
		t.Errorf("everybody may read the queue: %v", err)
	}
	must(t, h.Release(t.Context()))
	must(t, l.Close())
	for what, url := range map[string]string{
		"a wrong password": login(addr, "wrong-secret", "/app"),
		"no user":          "zookeeper://" + addr + "/app?tick=200ms",
		"below that":       "zookeeper://" + addr + "/app/deeper?tick=200ms",
	} {
		ctx, cancel := context.WithTimeout(t.Context(), waitLimit)
		l, err := lock.Open(ctx, url)
		if err == nil {
			_, err = l.Acquire(ctx, "n")
			must(t, l.Close())
		}
		waited := ctx.Err() != nil
		cancel()
		switch {
		case !errors.Is(err, zk.ErrNoAuth) || !strings.Contains(err.Error(), "/app"):
			t.Errorf("%s: %v, want no right at /app", what, err)
		case waited:
			t.Errorf("%s: this was tried again until ctx ended, though it does not pass: %v", what, err)
		case strings.Contains(err.Error(), "secret"):
			t.Errorf("%s: the error shows the password: %v", what, err)
		}
	}
}

// Many Lockers at once create a missing prefix.
func TestPrefixIsMade(t *testing.T) {
	t.Parallel()
	z := testserver.NeedZooKeeper(t, testserver.ZooKeeperOptions{Own: true})
	url := strings.Replace(z.URL(), "?", "/a/b/c?", 1)
	var wg sync.WaitGroup
	for range 20 {
		wg.Go(func() {
			l, err := lock.Open(t.Context(), url, lock.TTL(ttl))
			if err != nil {
				t.Error(err)
				return
			}
			h, err := l.Acquire(expect.Context(t), "n")
			if err == nil {
				err = h.Release(t.Context())
			}
			if err := errors.Join(err, l.Close()); err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	c := admin(t, z)
	for _, path := range []string{"/a", "/a/b", "/a/b/c"} {
		if found, stat, err := c.Exists(path); err != nil || !found || stat.EphemeralOwner != 0 {
			t.Errorf("%s: %v, %+v, %v", path, found, stat, err)
		}
	}
}

// The user is authenticated on every connection, even if the first ones are cut during
// that.
func TestUserSurvivesReconnects_Long(t *testing.T) {
	t.Parallel()
	z := protected(t)
	p := proxyTo(t, z)
	o := options(z)
	o.Prefix, o.User, o.Password = "/app", "user", hard
	l := lockerOn(t, []string{p.Addr()}, o)
	held, err := l.Acquire(expect.Context(t), "held", lock.TTL(ttl))
	must(t, err)
	random := rand.New(rand.NewPCG(7, 7))
	for i := range 20 {
		if i%5 == 4 {
			p.SetMode(faultproxy.Blackhole)
		}
		p.Cut()
		for range random.IntN(3) { // in what follows the greeting, too
			time.Sleep(time.Duration(random.IntN(8)) * time.Millisecond)
			p.Cut()
		}
		if i%5 == 4 {
			time.Sleep(time.Second) // let the connections be cut for a while
			p.SetMode(faultproxy.Pass)
		}
		const limit = waitLimit
		ctx, cancel := context.WithTimeout(t.Context(), limit)
		began := time.Now()
		h, err := l.Acquire(ctx, "n", lock.TTL(ttl))
		if took := time.Since(began); took > limit+time.Second {
			t.Errorf("round %d: Acquire returned after %v", i, took)
		}
		cancel()
		if err != nil {
			t.Fatalf("round %d: %v", i, err)
		}
		must(t, h.Release(t.Context()))
		within(t, waitLimit, "the held lock is confirmed again", func() bool {
			must(t, held.Err())
			return held.Confirm(t.Context()) == nil && time.Until(held.Deadline()) > ttl/2
		})
	}
	must(t, held.Release(t.Context()))
}

func TestTLS(t *testing.T) {
	t.Parallel()
	z := testserver.NeedZooKeeper(t, testserver.ZooKeeperOptions{Own: true, TLS: true})
	addr := z.Addrs()[0]
	l, err := lock.Open(t.Context(), "zookeepers://"+addr+"?tick=200ms&ca="+url.QueryEscape(z.Certs().CA), lock.TTL(ttl))
	must(t, err)
	h, err := l.Acquire(expect.Context(t), "n")
	must(t, err)
	must(t, h.Extend(t.Context(), ttl))
	must(t, h.Release(t.Context()))
	must(t, l.Close())
	for what, url := range map[string]string{
		"no authority": "zookeepers://" + addr + "?tick=200ms",
		"no TLS":       "zookeeper://" + addr + "?tick=200ms",
	} {
		ctx, cancel := context.WithTimeout(t.Context(), 4*time.Second)
		began := time.Now()
		l, err := lock.Open(ctx, url, lock.TTL(ttl))
		cancel()
		if err == nil {
			t.Errorf("%s: opened", what)
			must(t, l.Close())
		}
		if took := time.Since(began); took > 5*time.Second {
			t.Errorf("%s: the error came after %v", what, took)
		}
		t.Logf("%s: %v", what, err)
	}
}
