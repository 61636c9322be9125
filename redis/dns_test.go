package redis

import (
	"context"
	"fmt"
	"net"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/internal/harness/nameserver"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// dns is the resolver of all tests.
var dns = nameserver.Install()

func TestSlowLookup_Long(t *testing.T) {
	t.Parallel()
	dns.Set("slow.test", "127.0.0.1")
	dns.Delay("slow.test", 4*time.Second) // longer than a dial may take
	h, err := openLocker(t, fmt.Sprint("redis://slow.test.:", startServer(t).Port())).TryAcquire(t.Context(), "n")
	must(t, err)
	must(t, h.Release(t.Context()))
}

func TestRenew_NameHasAReplicaToo(t *testing.T) {
	t.Parallel()
	old := startServer(t)
	port := testserver.NeedPort(t)
	first, err := faultproxy.Listen("127.0.0.2:"+port, old.Addr())
	must(t, err)
	t.Cleanup(first.Close)
	promoted := testserver.NeedRedis(t, testserver.RedisOptions{ReplicaOf: old.Redis})
	second, err := faultproxy.Listen("127.0.0.3:"+port, promoted.Addr())
	must(t, err)
	t.Cleanup(second.Close)
	dns.Set("pair.test", "127.0.0.2", "127.0.0.3")
	client := goredis.NewClient(&goredis.Options{Addr: "pair.test.:" + port})
	t.Cleanup(func() { client.Close() })
	held := []claim{openStore(t, "redis://pair.test.:"+port).lock(t, "URL"), onClient(t, client, Options{}).lock(t, "client")}
	admin, replica := old.admin(), adminOf(t, promoted)
	within(t, 20*time.Second, "the handover to begin", func() bool { return admin.Do(t.Context(), "failover").Err() == nil })
	within(t, 20*time.Second, "the new master", func() bool { return strings.Contains(replica.Info(t.Context()).Val(), "role:master") })
	for _, c := range held {
		renewsWithin(t, c, 4)
	}
}

func TestSlowConnectAfterARest_Long(t *testing.T) {
	t.Parallel()
	l := lockerOn(t, goredis.NewClient(&goredis.Options{
		Addr: startServer(t).Addr(), ConnMaxIdleTime: 100 * time.Millisecond, DialTimeout: time.Minute,
		Dialer: func(ctx context.Context, network, addr string) (net.Conn, error) {
			time.Sleep(7 * time.Second) // longer than TryAcquire waits
			return new(net.Dialer).DialContext(ctx, network, addr)
		},
	}))
	time.Sleep(time.Second)
	_, err := l.TryAcquire(t.Context(), "n")
	must(t, err)
}

func TestBusyLockerFollowsAMovedName(t *testing.T) {
	t.Parallel()
	old, promoted := startServer(t), startServer(t)
	ctx, admin := t.Context(), promoted.admin()
	var master atomic.Pointer[server]
	master.Store(old)
	l := lockerOn(t, goredis.NewClient(&goredis.Options{Addr: old.Addr(), Dialer: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, master.Load().Addr())
	}}))
	h, err := l.Acquire(expect.Context(t), "n")
	must(t, err)
	must(t, admin.Set(ctx, lockKey, old.admin().Get(ctx, lockKey).Val(), time.Minute).Err()) // as replicated
	master.Store(promoted)
	within(t, 30*time.Second, "a renewal at the new master", func() bool {
		must(t, h.Confirm(ctx))
		return calls(t, admin, "pexpire") != "0"
	})
	must(t, h.Release(ctx))
	if admin.Exists(ctx, lockKey).Val() != 0 {
		t.Error("the release went to the old master")
	}
}

func TestSentinel_NameMoves_FollowsOnlyToOneThatServes_Long(t *testing.T) {
	t.Parallel()
	const name = "moving-sentinel.test"
	group := testserver.NeedRedisSentinels(t, 0, 1)
	sentinel := group.Sentinels[0]
	must(t, adminOf(t, sentinel).Do(t.Context(), "acl", "setuser", "default", ">pw").Err())
	addr, proxies := nameFor(t, name, sentinel.Addr(), startServer(t).Addr(), sentinel.Addr())
	old, unusable := proxies[0], proxies[1]
	oldIsUsed := func() bool {
		before := old.Requests()
		time.Sleep(5 * time.Second) // go-redis pings its subscription every 3 s
		return old.Requests() > before
	}
	dns.Set(name, "127.0.0.4")
	s := openStore(t, "redis://"+addr+"/2?sentinel_password=pw&sentinel="+testserver.SentinelMaster)

	dns.Set(name, "127.0.0.5")
	within(t, 30*time.Second, "a probe of the new address", func() bool { return unusable.Requests() > 0 })
	if !oldIsUsed() {
		t.Fatal("the Sentinel was left for a server that is none")
	}
	dns.Set(name, "127.0.0.6")
	within(t, 40*time.Second, "the end of requests to the old address", func() bool { return !oldIsUsed() })
	s.lock(t, "n")
}

func TestMasterIsNotLeftForAnUnusableServer(t *testing.T) {
	master := startServer(t)
	for i, args := range [][]string{{"--replicaof", master.Host(), strconv.Itoa(master.Port())}, {"--requirepass", "pw"}} {
		other := startServer(t, args...)
		var dials atomic.Int32
		l := lockerOn(t, goredis.NewClient(&goredis.Options{
			Addr: master.Addr(), PoolSize: 1, ConnMaxLifetime: 100 * time.Millisecond,
			Dialer: func(ctx context.Context, network, addr string) (net.Conn, error) {
				if dials.Add(1) > 1 {
					addr = other.Addr()
				}
				return new(net.Dialer).DialContext(ctx, network, addr)
			},
		}))
		h, err := l.Acquire(expect.Context(t), strconv.Itoa(i))
		must(t, err)
		within(t, 20*time.Second, "three attempts to reconnect", func() bool {
			must(t, h.Confirm(t.Context()))
			return dials.Load() > 3
		})
	}
}
