package zookeeper

import (
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// A waiter's server freezes. The waiter soon learns of its turn from another server,
// however long its TTL is.
func TestWaiterOnASilentConnection(t *testing.T) {
	t.Parallel()
	z := testserver.NeedZooKeeper(t, testserver.ZooKeeperOptions{Own: true})
	ways := []*faultproxy.Proxy{proxyTo(t, z), proxyTo(t, z)}
	const long = 60 * time.Second
	l := lockerOn(t, []string{ways[0].Addr(), ways[1].Addr()}, options(z))
	other := lockerOn(t, z.Addrs(), options(z))
	held, err := other.Acquire(expect.Context(t), "n", lock.TTL(long))
	must(t, err)
	waiter := expect.InBackground(t, l, "n", lock.TTL(long))
	within(t, waitLimit, "one waits", func() bool { return watches(t, z) == 1 })
	var way *faultproxy.Proxy
	first, second := ways[0].Requests(), ways[1].Requests()
	within(t, 20*time.Second, "the waiter says something", func() bool {
		switch {
		case ways[0].Requests() > first:
			way = ways[0]
		case ways[1].Requests() > second:
			way = ways[1]
		}
		return way != nil
	})
	way.SetMode(faultproxy.Blackhole)
	must(t, held.Release(t.Context()))
	began := time.Now()
	h := expect.Next(t, "the lock that is free", waiter)
	if took := time.Since(began); took > long/6 {
		t.Errorf("the lock was free for %v beside its waiter", took)
	}
	must(t, h.Release(t.Context()))
}
