package zookeeper

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// The server refuses new connections, and callers give up during a stall.
func TestConfirm_StallWithoutNewConnections_LockIsKept(t *testing.T) {
	t.Parallel()
	z := testserver.NeedZooKeeper(t, testserver.ZooKeeperOptions{Stock: true})
	for _, c := range []struct {
		stall     time.Duration
		addresses int
	}{{150 * time.Millisecond, 1}, {7 * time.Second, 1}, {7 * time.Second, 3}, {12 * time.Second, 1}, {12 * time.Second, 3}} {
		t.Run(fmt.Sprint(c.stall, "-", c.addresses), func(t *testing.T) {
			t.Parallel()
			network := proxyTo(t, z)
			var listeners []*faultproxy.Proxy
			var addrs []string
			for range c.addresses {
				p := proxyAt(t, "127.0.0.1:0", network.Addr())
				listeners, addrs = append(listeners, p), append(addrs, p.Addr())
			}
			l := lockerOn(t, addrs, Options{Prefix: t.Name()})
			kept, err := l.Acquire(expect.Context(t), "kept")
			must(t, err)
			released, err := l.Acquire(expect.Context(t), "released")
			must(t, err)
			for _, p := range listeners {
				p.SetMode(faultproxy.Refuse)
			}
			network.SetMode(faultproxy.HoldRequests)
			for i, end := 0, time.Now().Add(c.stall); time.Now().Before(end); i++ {
				ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
				if i == 0 {
					released.Release(ctx)
				} else {
					l.Acquire(ctx, fmt.Sprint(i))
				}
				<-ctx.Done()
				cancel()
			}
			network.SetMode(faultproxy.Pass)
			must(t, answerOf(t, kept.Confirm))
			_, err = l.Acquire(expect.Context(t), "released", lock.MaxWait(waitLimit))
			must(t, err)
		})
	}
}
