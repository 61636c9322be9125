package redis

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/contract"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/storekit/checkup"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// awaitListed returns when a Sentinel has seen n replicas with a link to their master.
func awaitListed(t *testing.T, sentinel *testserver.Redis, n int) {
	client := goredis.NewSentinelClient(&goredis.Options{Addr: sentinel.Addr()})
	defer client.Close()
	within(t, 30*time.Second, fmt.Sprint("a Sentinel to list ", n, " replicas"), func() bool {
		listed := client.Replicas(t.Context(), testserver.SentinelMaster).Val()
		return len(slices.DeleteFunc(listed, func(r map[string]string) bool { return r["master-link-status"] != "ok" || r["flags"] != "slave" })) == n
	})
}

// awaitClusterLists returns when the Cluster lists a replica for each master.
func awaitClusterLists(t *testing.T, c *testserver.RedisCluster) {
	for _, node := range c.Nodes {
		admin := adminOf(t, node)
		within(t, 30*time.Second, "the Cluster to list its replicas", func() bool {
			all := admin.ClusterSlots(t.Context()).Val() //nolint:staticcheck // the store sends this command
			return all != nil && !slices.ContainsFunc(all, func(s goredis.ClusterSlot) bool { return len(s.Nodes) != 2 })
		})
	}
}

// shortestPause is how long new locks pause if nobody can say what has become of a replica.
const shortestPause = 3 * time.Second

// withinPause is a deadline that a call misses if it pauses.
const withinPause = shortestPause - 500*time.Millisecond

func sentinelsURL(s *testserver.RedisSentinels) string {
	return "redis://" + strings.Join(s.Addrs(), ",") + "?sentinel=" + testserver.SentinelMaster
}

func failoverClient(s *testserver.RedisSentinels, dial func(context.Context, string, string) (net.Conn, error)) *goredis.Client {
	return goredis.NewFailoverClient(&goredis.FailoverOptions{MasterName: testserver.SentinelMaster, SentinelAddrs: s.Addrs(), Dialer: dial})
}

func failOver(t *testing.T, sentinel *testserver.Redis) {
	admin := adminOf(t, sentinel)
	within(t, 30*time.Second, "a failover to begin", func() bool {
		return admin.Do(t.Context(), "sentinel", "failover", testserver.SentinelMaster).Err() == nil
	})
}

func checkHeld(t *testing.T, rival lock.Locker, names ...string) {
	free := slices.DeleteFunc(slices.Clone(names), func(name string) bool {
		return errors.Is(tryWithin(t, time.Minute, rival, name), lock.ErrHeld)
	})
	if len(free) > 0 {
		t.Errorf("%d of %d names have two holders", len(free), len(names))
	}
}

// stallPromotion has the last Sentinel promote the replica, but not see the result until resume is called.
func stallPromotion(t *testing.T, s *testserver.RedisSentinels) (resume func()) {
	leader := adminOf(t, s.Sentinels[len(s.Sentinels)-1])
	rename := func(to string) {
		must(t, leader.Do(t.Context(), "sentinel", "set", testserver.SentinelMaster, "rename-command", "info", to).Err())
	}
	rename("time")
	failOver(t, s.Sentinels[len(s.Sentinels)-1])
	awaitReplicas(t, s.Master, 0)
	return func() { rename("info") }
}

// syncLog is a log that a test can read.
type syncLog struct {
	mu   sync.Mutex
	text strings.Builder
}

func (l *syncLog) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(p)
}

func (l *syncLog) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

func TestTryAcquire_SlowPromotion_PausesUntilTheSwitchAndSaysWhy(t *testing.T) {
	t.Parallel()
	s := testserver.NeedRedisSentinelsWith(t, 1, 3, promptSync)
	awaitListed(t, s.Sentinels[2], 1)
	var log syncLog
	old := openLocker(t, sentinelsURL(s), lock.Logger(slog.New(slog.NewTextHandler(&log, nil))))
	must(t, tryWithin(t, time.Minute, old, "before"))
	own := lockerOn(t, failoverClient(s, nil))
	resume := stallPromotion(t, s)

	cause := "the Sentinels are making replica " + s.Replicas[0].Addr() + " the master"
	var all sync.WaitGroup
	for name, l := range map[string]lock.Locker{"old": old, "new": openLocker(t, sentinelsURL(s))} {
		all.Go(func() {
			if err := tryWithin(t, shortestPause+time.Second, l, name); !errors.Is(err, lock.ErrUnavailable) || !strings.Contains(err.Error(), cause) {
				t.Errorf("the %s Locker: got %v", name, err)
			}
		})
	}
	if err := tryWithin(t, shortestPause+time.Second, own, "own"); !strings.Contains(fmt.Sprint(err), "has replaced the master") {
		t.Errorf("a user's client: got %v", err)
	}
	all.Wait()
	if n := strings.Count(log.String(), cause); n != 1 {
		t.Errorf("the log names the cause %d times:\n%s", n, &log)
	}
	resume()
	_, err := old.Acquire(expect.Context(t), "after")
	must(t, err)
	must(t, s.AwaitFailover(expect.Context(t)))
	checkHeld(t, openLocker(t, sentinelsURL(s)), "before", "after")
}

func TestTryAcquire_SentinelsFallSilentDuringAPromotion_Pauses(t *testing.T) {
	t.Parallel()
	s := testserver.NeedRedisSentinelsWith(t, 1, 1, promptSync)
	awaitListed(t, s.Sentinels[0], 1)
	stallPromotion(t, s)
	l := openLocker(t, sentinelsURL(s))
	must(t, s.Sentinels[0].Pause())
	defer s.Sentinels[0].Resume()
	if err := tryWithin(t, shortestPause+1500*time.Millisecond, l, "n"); err == nil || !strings.Contains(err.Error(), "has replaced the master") {
		t.Errorf("got %v", err)
	}
}

func TestTryAcquire_FrozenReplicaAndDistantLeadingSentinel_Pauses_Long(t *testing.T) {
	t.Parallel()
	s := testserver.NeedRedisSentinelsWith(t, 1, 3, promptSync)
	for _, sentinel := range s.Sentinels {
		awaitListed(t, sentinel, 1)
	}
	distant, err := faultproxy.Listen("127.0.0.1:0", s.Sentinels[2].Addr())
	must(t, err)
	defer distant.Close()
	distant.SetMode(faultproxy.Delay(60 * time.Millisecond))
	stallPromotion(t, s)
	must(t, s.Replicas[0].Pause())
	defer s.Replicas[0].Resume()
	time.Sleep(4500 * time.Millisecond) // until the other Sentinels take it for gone

	l := openLocker(t, strings.Replace(sentinelsURL(s), s.Sentinels[2].Addr(), distant.Addr(), 1))
	if err := tryWithin(t, 2*time.Second, l, "n"); !errors.Is(err, lock.ErrUnavailable) {
		t.Errorf("got %v, want a pause", err)
	}
}

func TestTryAcquire_UnannouncedReplicaIsPromoted_Pauses(t *testing.T) {
	t.Parallel()
	s := testserver.NeedRedisSentinelsWith(t, 1, 2, promptSync)
	if err := adminOf(t, s.Replicas[0]).ConfigSet(t.Context(), "replica-announced", "no").Err(); err != nil {
		t.Skip("Redis 6.0 announces every replica:", err)
	}
	for _, sentinel := range s.Sentinels {
		must(t, adminOf(t, sentinel).Do(t.Context(), "sentinel", "reset", "*").Err()) // or it would notice after 10 s
		client := goredis.NewSentinelClient(&goredis.Options{Addr: sentinel.Addr()})
		defer client.Close()
		within(t, time.Minute, "the Sentinel to hide the replica", func() bool {
			master := client.Master(t.Context(), testserver.SentinelMaster).Val()
			return master["num-slaves"] == "1" && master["num-other-sentinels"] == "1" && len(client.Replicas(t.Context(), testserver.SentinelMaster).Val()) == 0
		})
	}
	stallPromotion(t, s)
	if err := tryWithin(t, time.Second, openLocker(t, sentinelsURL(s)), "n"); !errors.Is(err, lock.ErrUnavailable) {
		t.Errorf("got %v", err)
	}
}

// In a pod, a replica and a Sentinel stop together.
func TestTryAcquire_ReplicaAndSentinelStop_NoPause(t *testing.T) {
	t.Parallel()
	s := testserver.NeedRedisSentinelsWith(t, 1, 3, promptSync)
	awaitListed(t, s.Sentinels[1], 1)
	old := openLocker(t, sentinelsURL(s))
	must(t, tryWithin(t, time.Minute, old, "before"))
	own := lockerOn(t, failoverClient(s, nil))
	must(t, s.Sentinels[0].Kill())
	must(t, s.Replicas[0].Kill())
	awaitReplicas(t, s.Master, 0)
	for name, l := range map[string]lock.Locker{"old": old, "new": openLocker(t, sentinelsURL(s)), "user's": own} {
		if err := tryWithin(t, withinPause, l, name); err != nil {
			t.Errorf("the %s Locker: %v", name, err)
		}
	}
}

func TestTryAcquire_ClustersReplicaStops_NoPause(t *testing.T) {
	t.Parallel()
	c := testserver.NeedReplicatedRedisCluster(t, 1, promptSync)
	url := "redis://" + c.Nodes[0].Addr() + "?cluster=true"
	lockers := map[string]lock.Locker{"old": openLocker(t, url), "own client": lockerOn(t, goredis.NewClusterClient(&goredis.ClusterOptions{Addrs: c.Addrs()}))}
	must(t, tryWithin(t, time.Minute, lockers["old"], "data"))
	awaitClusterLists(t, c)
	must(t, c.Replicas[0].Kill())
	awaitReplicas(t, c.Nodes[0], 0)
	lockers["new"] = openLocker(t, url)
	for name, l := range lockers {
		if err := tryWithin(t, withinPause, l, name); err != nil {
			t.Errorf("the %s Locker: %v", name, err)
		}
	}
}

// The master confirms a release while the link to its replica, which then takes over, is frozen.
func TestRelease_ReplicaMissesItAndTakesOver_IsRepeated(t *testing.T) {
	t.Parallel()
	s := testserver.NeedRedisSentinelsWith(t, 1, 1, promptSync)
	awaitListed(t, s.Sentinels[0], 1)
	ctx, replica := expect.Context(t), adminOf(t, s.Replicas[0])
	link, err := faultproxy.New(s.Master.Addr())
	must(t, err)
	defer link.Close()
	host, port, _ := strings.Cut(link.Addr(), ":")
	must(t, replica.ReplicaOf(ctx, host, port).Err())
	awaitStream(t, s.Master)
	var releases []func() error
	for name, release := range map[string]func(lock.Locker, *lock.Handle) error{
		"stays":       func(_ lock.Locker, h *lock.Handle) error { return h.Release(ctx) },
		"exits":       func(l lock.Locker, h *lock.Handle) error { return errors.Join(h.Release(ctx), l.Close()) },
		"only closes": func(l lock.Locker, _ *lock.Handle) error { return l.Close() },
	} {
		l := openLocker(t, sentinelsURL(s))
		h, err := l.Acquire(ctx, name, lock.TTL(time.Hour))
		must(t, err)
		releases = append(releases, func() error { return release(l, h) })
	}
	within(t, 30*time.Second, "the replica to have the locks", func() bool { return len(residue(t, replica, "interlock:*")) == len(releases) })
	link.SetMode(faultproxy.Delay(time.Hour))
	failOver(t, s.Sentinels[0])
	results := make(chan error, len(releases))
	for _, release := range releases {
		go func() { results <- release() }()
	}
	within(t, 20*time.Second, "the promotion", func() bool { return strings.Contains(replica.Info(ctx, "replication").Val(), "role:master") })
	link.Cut()
	for range releases {
		if err := <-results; !errors.Is(err, lock.ErrUnavailable) { // the switch may interrupt it
			must(t, err)
		}
	}
	within(t, 20*time.Second, "the new master to be free of the locks", func() bool { return len(residue(t, replica, "interlock:*")) == 0 })
}

func TestRelease_LaterLockConfirmsIt_IsSentOnce(t *testing.T) {
	t.Parallel()
	s := testserver.NeedRedisSentinelsWith(t, 1, 1, promptSync)
	ctx, st := expect.Context(t), openStore(t, sentinelsURL(s))
	c := st.lock(t, "n")
	if err := c.Free(ctx); !errors.Is(err, expect.ErrHeld) {
		t.Fatalf("got %v, want a request for a second Free", err)
	}
	st.lock(t, "later")
	must(t, s.Master.Pause())
	defer s.Master.Resume()
	must(t, c.Free(ctx))
}

func TestCheckup_DistantReplica_IsNamed(t *testing.T) {
	for name, start := range map[string]func(*testing.T) (master, distant *testserver.Redis, params string){
		"one of two": func(t *testing.T) (_, _ *testserver.Redis, _ string) {
			master, all := replicated(t, 2)
			return master.Redis, all[0], ""
		},
		"Cluster": func(t *testing.T) (_, _ *testserver.Redis, _ string) {
			c := testserver.NeedReplicatedRedisCluster(t, 1, promptSync)
			return c.Nodes[0], c.Replicas[0], "?cluster=true"
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			master, distant, params := start(t)
			ctx := contract.WithReadOnly(t.Context())
			s, err := expect.Open(ctx, master.URL()+params)
			must(t, err)
			defer s.Close()
			aboutReplicas := func() []checkup.Finding {
				all, err := s.(checkup.Patient).Checkup(ctx)
				must(t, err)
				return slices.DeleteFunc(all, func(f checkup.Finding) bool { return !strings.Contains(f.What, "replica") })
			}
			within(t, 30*time.Second, "no finding about healthy replicas", func() bool { return len(aboutReplicas()) == 0 })
			admin := adminOf(t, distant)
			within(t, 30*time.Second, "the slow replica to be named", func() bool {
				must(t, admin.Do(ctx, "client", "pause", 1500, "all").Err()) // which suspends its replication
				found := aboutReplicas()
				return len(found) == 1 && strings.Contains(found[0].What, "replica "+distant.Addr()+" takes")
			})
			if keys := residue(t, adminOf(t, master), "*"); len(keys) > 0 {
				t.Errorf("doctor has left %q", keys)
			}
		})
	}
}

func TestOpen_ThreeSentinelsAnswerAtOnce_GoRedisLogsNoClosedConnection_Long(t *testing.T) {
	s := testserver.NeedRedisSentinelsWith(t, 1, 3, promptSync)
	before := closedInUse.Load()
	for range 200 {
		l, err := lock.Open(expect.Context(t), sentinelsURL(s))
		must(t, err)
		must(t, l.Close())
	}
	if n := closedInUse.Load() - before; n > 0 {
		t.Errorf("go-redis has logged %d lines", n)
	}
}
