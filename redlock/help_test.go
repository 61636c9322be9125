package redlock

import (
	"context"
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

var must, within = expect.OK, expect.Within

type servers []*testserver.Redis

// start starts n independent servers at once.
func start(t testing.TB, n int, o testserver.RedisOptions) servers {
	t.Helper()
	o.Own = true
	all := make(servers, n)
	for i := range all {
		all[i] = testserver.NeedRedis(t, o)
	}
	return all
}

func (ss servers) addrs() []string {
	var all []string
	for _, s := range ss {
		all = append(all, s.Addr())
	}
	return all
}

func (ss servers) each(do func(*testserver.Redis) error) error {
	for _, s := range ss {
		if err := do(s); err != nil {
			return err
		}
	}
	return nil
}

func urlOf(addrs []string, params string) string {
	url := "redlock://" + strings.Join(addrs, ",") + "?node_timeout=2s"
	if params != "" {
		url += "&" + params
	}
	return url
}

// impatientURL is for tests in which requests are to time out.
func impatientURL(addrs []string, params string) string {
	return strings.Replace(urlOf(addrs, params), "=2s", "=200ms", 1)
}

func open1(t testing.TB, url string, opts ...lock.SetupOption) lock.Locker {
	t.Helper()
	l, err := lock.Open(t.Context(), url, opts...)
	must(t, err)
	t.Cleanup(func() { _ = l.Close() })
	return l
}

func admin(t testing.TB, addr string) *goredis.Client {
	t.Helper()
	c := goredis.NewClient(&goredis.Options{Addr: addr})
	t.Cleanup(func() { _ = c.Close() })
	return c
}

func proxies(t testing.TB, addrs []string) (all []*faultproxy.Proxy, via []string) {
	t.Helper()
	for _, addr := range addrs {
		p, err := faultproxy.New(addr)
		must(t, err)
		t.Cleanup(p.Close)
		all, via = append(all, p), append(via, p.Addr())
	}
	return all, via
}

// residue lists what a name has left on the servers.
func residue(ctx context.Context, addrs []string, name string) (left []string, err error) {
	for _, addr := range addrs {
		c := goredis.NewClient(&goredis.Options{Addr: addr})
		defer c.Close()
		keys, err := c.Keys(ctx, "interlock:{"+strings.NewReplacer("/", "*", "%", "*").Replace(name)+"}*").Result()
		if err != nil {
			return nil, err
		}
		for _, k := range keys {
			if !strings.HasSuffix(k, "}:record") { // it outlasts the lock
				left = append(left, addr+" "+k)
			}
		}
	}
	return left, nil
}

func openStore(t testing.TB, url string) driver.Store {
	t.Helper()
	s, err := expect.Open(t.Context(), url)
	must(t, err)
	t.Cleanup(func() { must(t, s.Close()) })
	return s
}

// members counts the servers that have a claim's lock, as far as it knows.
func members(c *expect.Claim) (n int) {
	h, _ := c.Data.(*claimState)
	h.mu.Lock()
	defer h.mu.Unlock()
	for i := range h.nodes {
		if h.nodes[i].number > 0 {
			n++
		}
	}
	return n
}

// awaitEverywhere waits until all servers have the lock "n": Acquire waits only for a majority.
func awaitEverywhere(t testing.TB, ss servers) {
	t.Helper()
	for _, addr := range ss.addrs() {
		c := admin(t, addr)
		within(t, 10*time.Second, addr+" has the lock", func() bool { return c.Exists(t.Context(), lockKey).Val() == 1 })
	}
}
