package redis

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func TestConfirm_StallAtMaxClients_LocksAreKept(t *testing.T) {
	t.Parallel()
	stallAtMaxClients(t, 4*time.Second, 3)
}

func TestConfirm_StallAtMaxClients_ManyLocksAreKept_Long(t *testing.T) {
	t.Parallel()
	stallAtMaxClients(t, 12*time.Second, 2000)
}

func stallAtMaxClients(t *testing.T, stall time.Duration, locks int) {
	for kind, start := range map[string]func(*testing.T) (*testserver.Redis, string){
		"TLS": func(t *testing.T) (*testserver.Redis, string) {
			r := testserver.NeedRedis(t, testserver.RedisOptions{TLS: true})
			return r, r.URL() + "/3?ca=" + r.Certs().CA + "&cert=" + r.Certs().Cert + "&key=" + r.Certs().Key
		},
		"Sentinel": func(t *testing.T) (*testserver.Redis, string) {
			group := testserver.NeedRedisSentinels(t, 0, 1)
			return group.Master, "redis://" + group.Addrs()[0] + "?sentinel=" + testserver.SentinelMaster
		},
		"Cluster": func(t *testing.T) (*testserver.Redis, string) {
			node := testserver.NeedRedisCluster(t, 1).Nodes[0]
			return node, node.URL() + "?cluster=true"
		},
	} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			master, url := start(t)
			l := openLocker(t, url)
			var held []*lock.Handle
			for i := range locks {
				h, err := l.TryAcquire(t.Context(), fmt.Sprint(i))
				must(t, err)
				held = append(held, h)
			}
			must(t, openStore(t, url).conn.Redis.ConfigSet(t.Context(), "maxclients", "1").Err())
			must(t, master.Pause())
			for end := time.Now().Add(stall); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
				ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
				_, _ = l.TryAcquire(ctx, time.Now().String())
				cancel()
			}
			must(t, master.Resume())
			ctx := expect.Context(t)
			for _, h := range held {
				must(t, h.Confirm(ctx))
			}
		})
	}
}
