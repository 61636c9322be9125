package redis

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/fence/redisfence"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/stores/redisconn"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

type wrapper struct{ goredis.UniversalClient }

// lockerOn returns a Locker on client, and closes both when the test ends.
func lockerOn(t *testing.T, client goredis.UniversalClient) lock.Locker {
	t.Helper()
	t.Cleanup(func() { client.Close() })
	l, err := New(t.Context(), client, Options{})
	must(t, err)
	t.Cleanup(func() { l.Close() })
	return l
}

func infoNumber(t *testing.T, admin *goredis.Client, field string) int {
	t.Helper()
	n, err := strconv.Atoi(redisconn.InfoField(admin.Info(t.Context()).Val(), field))
	must(t, err)
	return n
}

func TestWrappedClusterWithoutInfo(t *testing.T) {
	t.Parallel()
	c := testserver.NeedRedisCluster(t, 3)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for _, node := range c.Nodes {
		rules := append([]any{"acl", "setuser", "u", "on", ">pw", "~interlock:*", "&interlock:*", "+cluster|slots", "+asking", "+scan"}, asAny(rights)...)
		must(t, adminOf(t, node).Do(ctx, append(rules, "-info")...).Err())
	}
	client := goredis.NewClusterClient(&goredis.ClusterOptions{Addrs: c.Addrs(), Username: "u", Password: "pw"})
	blocking, err := client.AutoPipeline()
	must(t, err)
	var lockers []lock.Locker
	for _, c := range []goredis.UniversalClient{wrapper{client}, blocking, &struct{ wrapper }{wrapper{client}}} {
		l, err := New(ctx, c, uncheckedOptions)
		must(t, err)
		t.Cleanup(func() { l.Close() })
		lockers = append(lockers, l)
	}
	var holders [6]atomic.Int32
	var workers sync.WaitGroup
	for _, l := range lockers {
		workers.Go(func() {
			for i := range 30 {
				h, err := l.Acquire(ctx, strconv.Itoa(i/5))
				if err != nil {
					t.Error(err)
					return
				}
				n := holders[i/5].Add(1)
				time.Sleep(2 * time.Millisecond)
				holders[i/5].Add(-1)
				if err := h.Release(ctx); err != nil || n > 1 {
					t.Errorf("%d holders, %v", n, err)
					return
				}
			}
		})
	}
	workers.Wait()
	for i := range 20 {
		_, err := lockers[0].Acquire(ctx, fmt.Sprint("listed", i))
		must(t, err)
	}
	listed := 0
	for _, err := range lock.List(ctx, lockers[1], "listed") {
		must(t, err)
		listed++
	}
	if listed != 20 {
		t.Errorf("List found %d of 20 locks", listed)
	}
	if _, err := lock.Open(ctx, "redis://u:pw@"+c.Addrs()[0]+"?"+noChecks); !errors.Is(err, lock.ErrUnsupported) {
		t.Errorf("a plain client for a member of a Cluster: %v", err)
	}
}

func TestAsyncAutoPipeliner(t *testing.T) {
	client, err := startServer(t).admin().AsyncAutoPipeline()
	must(t, err)
	ctx, l := t.Context(), lockerOn(t, client)
	h, err := l.TryAcquire(ctx, "n")
	must(t, err)
	if all, err := lock.Inspect(ctx, l, "n"); len(all) != 1 {
		t.Errorf("%+v, %v", all, err)
	}
	must(t, errors.Join(h.Confirm(ctx), h.Release(ctx)))
}

func TestUnusableClients(t *testing.T) {
	srv := startServer(t)
	ring := goredis.NewRing(&goredis.RingOptions{Addrs: map[string]string{"a": srv.Addr()}})
	defer ring.Close()
	if _, err := New(t.Context(), wrapper{ring}, Options{}); !errors.Is(err, lock.ErrInvalid) {
		t.Errorf("a wrapped Ring: %v", err)
	}
	multi, err := goredis.NewMultiDBClient(t.Context(), &goredis.MultiDBOptions{
		Clients: []goredis.MultiDBClientConfig{{Options: &goredis.Options{Addr: srv.Addr()}, SkipInitialHealthCheck: true}},
	})
	must(t, err)
	defer multi.Close()
	blocking, err := multi.AutoPipeline()
	must(t, err)
	async, err := multi.AsyncAutoPipeline()
	must(t, err)
	for _, c := range []goredis.UniversalClient{multi, wrapper{multi}, struct{ *goredis.MultiDBClient }{multi}, blocking, wrapper{async}} {
		if _, err := New(t.Context(), c, Options{}); !errors.Is(err, lock.ErrInvalid) {
			t.Errorf("a MultiDBClient as %T: %v", c, err)
		}
		for _, err := range []error{redisfence.Set(t.Context(), c, "r", 1, "k", "v"), redisfence.Raise(t.Context(), c, "r", 1), redisfence.Adopt(t.Context(), c, "r")} {
			if !errors.Is(err, lock.ErrInvalid) {
				t.Errorf("the fence on a MultiDBClient as %T: %v", c, err)
			}
		}
	}
	closed := srv.admin()
	must(t, closed.Close())
	if _, err := New(t.Context(), closed, Options{}); !errors.Is(err, goredis.ErrClosed) {
		t.Errorf("a closed client: %v", err)
	}
}

func TestBlockedApplicationPool(t *testing.T) {
	t.Parallel()
	sentinels, cluster := testserver.NeedRedisSentinels(t, 0, 1), testserver.NeedRedisCluster(t, 3)
	addr := sentinels.Master.Addr()
	for name, client := range map[string]goredis.UniversalClient{
		"credentials": goredis.NewClient(&goredis.Options{Addr: addr, PoolSize: 2, CredentialsProvider: func() (string, string) { return "", "" }}),
		"OnConnect":   goredis.NewClient(&goredis.Options{Addr: addr, PoolSize: 2, OnConnect: func(context.Context, *goredis.Conn) error { return nil }}),
		"wrapper":     wrapper{goredis.NewClient(&goredis.Options{Addr: addr, PoolSize: 2})},
		"Sentinel":    goredis.NewFailoverClient(&goredis.FailoverOptions{SentinelAddrs: sentinels.Addrs(), MasterName: testserver.SentinelMaster, PoolSize: 2}),
		"Cluster":     goredis.NewClusterClient(&goredis.ClusterOptions{Addrs: cluster.Addrs(), PoolSize: 2}),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
			defer cancel()
			h, err := lockerOn(t, client).Acquire(ctx, name)
			must(t, err)
			for range 2 {
				go client.BLPop(t.Context(), 0, "{"+name+"}:jobs")
			}
			within(t, 10*time.Second, "the pool to be exhausted", func() bool {
				stats := client.PoolStats()
				return stats.TotalConns >= stats.IdleConns+2
			})
			must(t, errors.Join(h.Confirm(ctx), h.Release(ctx)))
		})
	}
}

// testHook redirects connections to addr, and calls before for each command.
type testHook struct {
	addr   string
	before func(goredis.Cmder)
}

func (h testHook) DialHook(next goredis.DialHook) goredis.DialHook {
	return func(ctx context.Context, network, _ string) (net.Conn, error) { return next(ctx, network, h.addr) }
}

func (h testHook) ProcessHook(next goredis.ProcessHook) goredis.ProcessHook {
	return func(ctx context.Context, cmd goredis.Cmder) error {
		h.before(cmd)
		return next(ctx, cmd)
	}
}

func (h testHook) ProcessPipelineHook(next goredis.ProcessPipelineHook) goredis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []goredis.Cmder) error {
		for _, cmd := range cmds {
			h.before(cmd)
		}
		return next(ctx, cmds)
	}
}

func TestHooksApply(t *testing.T) {
	ctx, target, client := t.Context(), startServer(t), startServer(t).admin()
	var sets atomic.Int32
	hook := testHook{target.Addr(), func(cmd goredis.Cmder) {
		if cmd.Name() == "set" && !strings.Contains(cmd.Args()[1].(string), "{~") && sets.Add(1) > 2 {
			<-ctx.Done()
		}
	}}
	client.AddHook(hook)
	l := lockerOn(t, client)
	client.AddHook(hook)
	h, err := l.Acquire(expect.Context(t), "n")
	must(t, err)
	if there := target.admin().Exists(ctx, lockKey).Val(); there != 1 || sets.Load() != 2 {
		t.Fatalf("%d locks at the DialHook's server, seen by %d of 2 hooks", there, sets.Load())
	}
	short, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
	defer cancel()
	if _, err := l.TryAcquire(short, "other"); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("with a hook that hangs: %v", err)
	}
	must(t, h.Confirm(ctx))
}

// An old connection is given up only once a new one works.
func TestLockSurvivesFailingReconnects(t *testing.T) {
	srv := startServer(t)
	var failing atomic.Bool
	var failures atomic.Int32
	l := lockerOn(t, goredis.NewClient(&goredis.Options{
		Addr: srv.Addr(), ConnMaxLifetime: 100 * time.Millisecond,
		CredentialsProviderContext: func(context.Context) (string, string, error) {
			if failing.Load() {
				failures.Add(1)
				return "", "", errors.New("the credential service is down")
			}
			return "", "", nil
		},
	}))
	h, err := l.Acquire(expect.Context(t), "n")
	must(t, err)
	failing.Store(true)
	within(t, 20*time.Second, "three attempts to reconnect", func() bool {
		must(t, h.Confirm(t.Context()))
		return failures.Load() >= 3
	})
}

func TestPoolSizeIsObeyed(t *testing.T) {
	srv := startServer(t)
	ctx, admin, l := t.Context(), srv.admin(), openLocker(t, srv.url("?pool_size=4"))
	var readers []*lock.Handle
	for range 100 {
		h, err := l.Acquire(expect.Context(t), "n", lock.Shared())
		must(t, err)
		readers = append(readers, h)
	}
	must(t, admin.Do(ctx, "client", "pause", 300).Err())
	var renewals sync.WaitGroup
	for _, h := range readers {
		renewals.Go(func() {
			if err := h.Confirm(ctx); err != nil {
				t.Error(err)
			}
		})
	}
	renewals.Wait()
	if n := infoNumber(t, admin, "connected_clients") - 1; n > 5 { // one may be a replacement
		t.Errorf("%d connections with pool_size=4", n)
	}
}

func TestIdleConnectionsClose(t *testing.T) {
	srv := startServer(t)
	admin := srv.admin()
	l := lockerOn(t, goredis.NewClient(&goredis.Options{Addr: srv.Addr(), ConnMaxIdleTime: 200 * time.Millisecond}))
	for range 2 {
		h, err := l.TryAcquire(t.Context(), "n")
		must(t, err)
		must(t, h.Release(t.Context()))
		within(t, 10*time.Second, "the connections to close", func() bool { return infoNumber(t, admin, "connected_clients") == 1 })
	}
}
