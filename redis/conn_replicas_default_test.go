package redis

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/redis/internal/replicas"
)

// promptSync starts servers with stock settings whose replicas attach without the usual 5 s.
var promptSync = testserver.RedisOptions{Stock: true, Args: []string{"--repl-diskless-sync-delay", "0"}}

// halfPause is half of the shortest pause.
const halfPause = 1500 * time.Millisecond

// checkedWrites are the writes that a replaced master must not confirm. held has a lock.
var checkedWrites = map[string]func(ctx context.Context, s *store, held claim) error{
	"lock": func(ctx context.Context, s *store, held claim) error { return s.claim(held.Name + " too").Take(ctx) },
	"read lock": func(ctx context.Context, s *store, held claim) error {
		c := s.claim(held.Name + " too")
		c.Others = driver.Any
		return c.Take(ctx)
	},
	"longer TTL": func(ctx context.Context, _ *store, held claim) error {
		held.TTL *= 2
		return held.Renew(ctx)
	},
	"MinHold": func(ctx context.Context, _ *store, held claim) error {
		held.Keep = time.Hour
		return held.Free(ctx)
	},
	"ticket": func(ctx context.Context, s *store, held claim) error {
		s.Detach(ctx, &held.Claim.Claim)
		return held.Err
	},
	"job record": func(ctx context.Context, s *store, held claim) error { return s.RaiseRecord(ctx, held.Name, 1) },
}

// checkPause asserts that each write fails on a store of its own once a replica has left, unless it
// can wait for the end of the pause. Renewals and releases go on.
func checkPause(t *testing.T, opens map[string]func() *store, leave func()) {
	var checks []func()
	for kind, open := range opens {
		for what, write := range checkedWrites {
			name, s := kind+", "+what, open()
			held, other := s.lock(t, name), s.lock(t, name+", other")
			checks = append(checks, func() {
				ctx := expect.Context(t)
				short, cancel := context.WithTimeout(ctx, halfPause)
				defer cancel()
				if err := write(short, s, held); !errors.Is(err, driver.ErrUnavailable) {
					t.Errorf("%s: got %v, want ErrUnavailable", name, err)
				}
				if err := other.Renew(ctx); err != nil {
					t.Errorf("%s: a renewal: %v", name, err)
				}
				if err := other.Free(ctx); err != nil && !errors.Is(err, expect.ErrHeld) { // which asks for a second Free
					t.Errorf("%s: a release: %v", name, err)
				}
				if err := s.claim(name + ", later").Take(ctx); err != nil {
					t.Errorf("%s: a lock that can wait: %v", name, err)
				}
			})
		}
	}
	leave()
	var all sync.WaitGroup
	for _, check := range checks {
		all.Go(check)
	}
	all.Wait()
}

// checkNewStorePauses asserts that a store that has never seen the replica misses it.
func checkNewStorePauses(t *testing.T, url string) {
	s := openStore(t, url)
	ctx, cancel := context.WithTimeout(t.Context(), halfPause)
	defer cancel()
	if err := s.claim("new").Take(ctx); !errors.Is(err, driver.ErrUnavailable) {
		t.Errorf("a new store: got %v, want ErrUnavailable", err)
	}
}

// awaitReplicas returns when the master has n replicas with its data.
func awaitReplicas(t *testing.T, master *testserver.Redis, n int) {
	admin := adminOf(t, master)
	within(t, 20*time.Second, fmt.Sprint(n, " replicas"), func() bool {
		r := replicas.ParseInfo(admin.Info(t.Context(), "replication").Val())
		return len(r.Attached) == n && r.Responsive() == n
	})
}

// The other replica still confirms the old master's writes.
func TestWrites_SentinelsReplicaTakesOver_Pause(t *testing.T) {
	t.Parallel()
	s := testserver.NeedRedisSentinelsWith(t, 2, 1, promptSync)
	url := "redis://" + s.Addrs()[0] + "?sentinel=" + testserver.SentinelMaster
	awaitListed(t, s.Sentinels[0], 2)
	client := goredis.NewFailoverClient(&goredis.FailoverOptions{MasterName: testserver.SentinelMaster, SentinelAddrs: s.Addrs()})
	t.Cleanup(func() { client.Close() })
	checkPause(t, map[string]func() *store{
		"URL":        func() *store { return openStore(t, url) },
		"replicas=1": func() *store { return openStore(t, url+"&replicas=1") },
		"own client": func() *store { return onClient(t, client, Options{}) },
	}, func() {
		// Without the right to do so, the Sentinel cannot make it a replica again. Nobody can ask it either.
		promoted := adminOf(t, s.Replicas[0])
		must(t, promoted.ReplicaOf(t.Context(), "NO", "ONE").Err())
		must(t, promoted.Do(t.Context(), "acl", "setuser", "default", "-replicaof", "-slaveof", "-info").Err())
		awaitReplicas(t, s.Master, 1)
		checkNewStorePauses(t, url)
		unchecked, cancel := context.WithTimeout(t.Context(), halfPause)
		defer cancel()
		must(t, openStore(t, url+"&replicas=0").claim("unchecked").Take(unchecked))
	})
}

func TestWrites_ClustersReplicaLeavesInSilence_Pause(t *testing.T) {
	t.Parallel()
	c := testserver.NeedReplicatedRedisCluster(t, 1, promptSync)
	url := "redis://" + c.Nodes[0].Addr() + "?cluster=true"
	openStore(t, url).lock(t, "data") // the Cluster lists no replica that has none
	awaitClusterLists(t, c)
	client := goredis.NewClusterClient(&goredis.ClusterOptions{Addrs: c.Addrs()})
	t.Cleanup(func() { client.Close() })
	checkPause(t, map[string]func() *store{
		"URL":        func() *store { return openStore(t, url) },
		"own client": func() *store { return onClient(t, client, Options{}) },
	}, func() {
		must(t, c.Replicas[0].Pause())
		must(t, adminOf(t, c.Nodes[0]).ClientKillByFilter(t.Context(), "type", "replica").Err())
		awaitReplicas(t, c.Nodes[0], 0)
		checkNewStorePauses(t, url)
	})
}

func TestRelease_DuringSentinelFailover_ReachesTheNewMaster(t *testing.T) {
	t.Parallel()
	s := testserver.NeedRedisSentinelsWith(t, 1, 1, promptSync)
	ctx, l := expect.Context(t), openLocker(t, "redis://"+s.Addrs()[0]+"?sentinel="+testserver.SentinelMaster)
	h, err := l.Acquire(ctx, "n", lock.TTL(time.Hour))
	must(t, err)
	promoted, sentinel := adminOf(t, s.Replicas[0]), adminOf(t, s.Sentinels[0])
	within(t, 20*time.Second, "the replica to have the lock", func() bool { return promoted.Exists(ctx, lockKey).Val() == 1 })
	within(t, 20*time.Second, "a failover to begin", func() bool {
		return sentinel.Do(ctx, "sentinel", "failover", testserver.SentinelMaster).Err() == nil
	})
	awaitReplicas(t, s.Master, 0)
	if err := h.Release(ctx); !errors.Is(err, lock.ErrUnavailable) { // the switch may interrupt it
		must(t, err)
	}
	within(t, 20*time.Second, "the new master to be free of the lock", func() bool { return len(residue(t, promoted, lockKey)) == 0 })
}

func TestTake_SentinelsSwitchDuringTheRequest_IsRepeated(t *testing.T) {
	t.Parallel()
	s := testserver.NeedRedisSentinelsWith(t, 1, 1, promptSync)
	ctx, st := expect.Context(t), openStore(t, "redis://"+s.Addrs()[0]+"?read_timeout=1m&sentinel="+testserver.SentinelMaster)
	master, sentinel := adminOf(t, s.Master), adminOf(t, s.Sentinels[0])
	must(t, master.Do(ctx, "client", "pause", 60_000, "write").Err())
	taken := make(chan error, 1)
	go func() { taken <- st.claim("n").Take(ctx) }()
	within(t, 20*time.Second, "a failover to begin", func() bool {
		return sentinel.Do(ctx, "sentinel", "failover", testserver.SentinelMaster).Err() == nil
	})
	must(t, <-taken)
}

// replicated starts a master with n replicas.
func replicated(t *testing.T, n int) (*server, []*testserver.Redis) {
	master := startServer(t, promptSync.Args...)
	var all []*testserver.Redis
	for range n {
		all = append(all, testserver.NeedRedis(t, testserver.RedisOptions{ReplicaOf: master.Redis}))
	}
	awaitReplicas(t, master.Redis, n)
	return master, all
}

func TestTake_OneOfTwoReplicasStalls_WaitsForIt(t *testing.T) {
	t.Parallel()
	master, all := replicated(t, 2)
	ctx, s := expect.Context(t), openStore(t, master.url("?fencing=counter"))
	must(t, all[1].Pause())
	began := time.Now()
	must(t, s.claim("n").Take(ctx))
	if took := time.Since(began); took < 500*time.Millisecond {
		t.Errorf("the lock was granted after %v, without a replica that had stalled for less than half a second", took)
	}
}

func TestTryAcquire_ReplicaIsFrozenOrGone_LocksGoOn(t *testing.T) {
	t.Parallel()
	for fault, begin := range map[string]func(*testserver.Redis) error{"frozen": (*testserver.Redis).Pause, "gone": (*testserver.Redis).Kill} {
		t.Run(fault, func(t *testing.T) {
			t.Parallel()
			master, all := replicated(t, 1)
			patient, hurried, shortReads := openLocker(t, master.url("")), openLocker(t, master.url("")), openLocker(t, master.url("?read_timeout=80ms"))
			must(t, begin(all[0]))
			_, err := patient.TryAcquire(t.Context(), "patient")
			must(t, err)
			n := 0
			for l, timeout := range map[lock.Locker]time.Duration{hurried: 80 * time.Millisecond, shortReads: time.Minute} {
				within(t, 20*time.Second, fmt.Sprint("a lock within ", timeout), func() bool {
					ctx, cancel := context.WithTimeout(t.Context(), timeout)
					defer cancel()
					n++
					_, err := l.TryAcquire(ctx, strconv.Itoa(n))
					return err == nil
				})
			}
		})
	}
}

func TestTake_NoReplica_SendsNoWaitAndFewINFOs(t *testing.T) {
	t.Parallel()
	srv := startServer(t)
	admin, s := srv.admin(), openStore(t, srv.url(""))
	must(t, admin.ConfigResetStat(t.Context()).Err())
	began := time.Now()
	for i := range 200 {
		s.lock(t, strconv.Itoa(i))
	}
	infos, err := strconv.Atoi(calls(t, admin, "info"))
	must(t, err)
	if most := 2 + 2*int(time.Since(began)/time.Second); infos > most || calls(t, admin, "wait") != "0" {
		t.Errorf("%d INFO and %s WAIT, want at most %d and none", infos, calls(t, admin, "wait"), most)
	}
}
