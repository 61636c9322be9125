package redis

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/stores/redisconn"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// A lock counts only once all the replicas asked for have it, whoever else is
// in step, and however it was taken.
func TestReplicas(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	ctx, admin := t.Context(), s.admin()
	replicas := []*testserver.Redis{
		testserver.NeedRedis(t, testserver.RedisOptions{ReplicaOf: s.Redis}),
		testserver.NeedRedis(t, testserver.RedisOptions{ReplicaOf: s.Redis}),
	}
	within(t, 10*time.Second, "the replicas to be in step", func() bool {
		return admin.Wait(ctx, 2, 100*time.Millisecond).Val() == 2
	})
	url := s.url("?replicas=2&replica_timeout=1500ms")
	s1, s2 := openStore(t, url), openStore(t, url)
	c1 := s1.claim("n")
	within(t, 20*time.Second, "both replicas to have the lock", func() bool { return c1.Take(ctx) == nil && c1.Renew(ctx) == nil })
	for _, rep := range replicas {
		if v := adminOf(t, rep).Get(ctx, "interlock:{n}").Val(); !strings.HasPrefix(v, c1.ID+" ") {
			t.Errorf("a replica has %q", v)
		}
	}
	c2 := s2.enqueue(t, "n")

	must(t, replicas[0].Pause())
	few := func(what string, err error) {
		t.Helper()
		if !errors.Is(err, driver.ErrUnavailable) || errors.Is(err, expect.ErrHeld) || !strings.Contains(err.Error(), "1 of 2 replicas") {
			t.Errorf("%s with a replica stopped: %v", what, err)
		}
	}
	few("renewed", c1.Renew(ctx))
	fresh := s1.claim("fresh")
	few("taken", fresh.Take(ctx))
	if fresh.State != driver.Unknown {
		t.Errorf("it is at the server, and was given up: %+v", fresh.Answer)
	}
	must(t, fresh.Free(ctx))
	must(t, c1.Free(ctx)) // needs nobody's consent
	few("an offer taken", c2.Take(ctx))
	must(t, admin.ScriptFlush(ctx).Err())
	few("asked again", c2.Take(ctx))
	if err := s1.claim("n").Take(ctx); !errors.Is(err, expect.ErrHeld) {
		t.Errorf("a held lock needs no replicas to be seen: %v", err)
	}
	must(t, c2.Free(ctx))

	must(t, replicas[0].Resume())
	within(t, 10*time.Second, "the replica to be in step again", func() bool {
		c := s1.claim("n")
		err := c.Take(ctx)
		must(t, c.Free(ctx))
		return err == nil
	})
	if left := residue(t, admin, "*"); len(left) > 0 {
		t.Errorf("left at the server: %q", left)
	}
}

func TestReplicasInACluster(t *testing.T) {
	t.Parallel()
	c := testserver.NeedRedisCluster(t, 3)
	s := openStore(t, clusterURL(c, "?replicas=1&replica_timeout=50ms"))
	for _, name := range []string{"a", "b", "c", "d"} {
		c := s.claim(name)
		taken := c.Take(t.Context())
		for what, err := range map[string]error{"taken": taken, "renewed": c.Renew(t.Context())} {
			if !errors.Is(err, driver.ErrUnavailable) || !strings.Contains(err.Error(), "0 of 1 replicas") {
				t.Errorf("%q %s on masters without replicas: %v", name, what, err)
			}
		}
		must(t, c.Free(t.Context()))
	}
}

// A master that resumes after a failover runs the requests that waited in its sockets, before it
// learns that it was replaced. Only its lack of replicas shows that such a grant is void.
func TestTryAcquire_ReplacedMasterResumes_GrantsNothing(t *testing.T) {
	t.Parallel()
	c := testserver.NeedReplicatedRedisCluster(t, 3, testserver.RedisOptions{Args: []string{"--repl-diskless-sync-delay", "0"}})
	const name = "b" // its hash slot is on the first master
	ctx, old, promoted := expect.Context(t), c.Nodes[0], adminOf(t, c.Replicas[0])
	late := openLocker(t, clusterURL(c, ""))
	h, err := late.Acquire(ctx, name)
	must(t, err)
	must(t, h.Release(ctx))
	within(t, 10*time.Second, "the replica to have the release", func() bool {
		keys, err := promoted.Keys(ctx, "interlock:{"+name+"}").Result()
		return err == nil && len(keys) == 0
	})

	must(t, old.Pause())
	tried := make(chan error, 1)
	go func() {
		_, err := late.TryAcquire(ctx, name)
		tried <- err
	}()
	must(t, promoted.Do(ctx, "cluster", "failover", "takeover").Err())
	_, err = openLocker(t, "redis://"+c.Replicas[0].Addr()+"?cluster=true").Acquire(ctx, name)
	must(t, err)
	must(t, old.Resume())
	if err := <-tried; !errors.Is(err, lock.ErrUnavailable) && !errors.Is(err, lock.ErrHeld) {
		t.Errorf("while the new master has a holder: %v, want %v or %v", err, lock.ErrUnavailable, lock.ErrHeld)
	}
}

// TestSentinel loses a master under a holder and a waiter.
func TestSentinel(t *testing.T) {
	t.Parallel()
	s := testserver.NeedRedisSentinels(t, 1, 3)
	url := "redis://" + strings.Join(s.Addrs(), ",") + "?sentinel=" + testserver.SentinelMaster
	ctx := t.Context()
	one, err := lock.Open(ctx, url, lock.TTL(20*time.Second))
	must(t, err)
	defer one.Close()
	two, err := lock.Open(ctx, url, lock.TTL(20*time.Second))
	must(t, err)
	defer two.Close()
	holder, err := one.Acquire(expect.Context(t), "n")
	must(t, err)
	got := make(chan error, 1)
	go func() {
		h, err := two.Acquire(expect.Context(t), "n")
		if err == nil {
			err = h.Release(ctx)
		}
		got <- err
	}()
	admin := adminOf(t, s.Master)
	within(t, 5*time.Second, "the waiter to queue", func() bool { return admin.ZCard(ctx, "interlock:{n}:queue").Val() == 1 })
	replica := adminOf(t, s.Replicas[0])
	within(t, 5*time.Second, "the replica to have it", func() bool { return replica.ZCard(ctx, "interlock:{n}:queue").Val() == 1 })

	must(t, s.Master.Kill())
	within(t, 30*time.Second, "the replica to be the master", func() bool {
		return redisconn.InfoField(replica.Info(ctx, "replication").Val(), "role") == "master"
	})
	within(t, 15*time.Second, "the holder to reach the new master", func() bool { return holder.Extend(ctx, 20*time.Second) == nil })
	must(t, holder.Err())
	// The Sentinels learn of the new master one after another, so that a connection
	// made now can still be led to the old one: a release that could not be sent is
	// an error, and is made good behind it.
	if err := holder.Release(ctx); err != nil && !errors.Is(err, lock.ErrUnavailable) {
		t.Error(err)
	}
	select {
	case err := <-got:
		must(t, err)
	case <-time.After(25 * time.Second):
		t.Fatal("waited 25s for the waiter to have the lock")
	}
}

func TestSentinelUnknownMaster(t *testing.T) {
	s := testserver.NeedRedisSentinels(t, 0, 1)
	_, err := lock.Open(t.Context(), "redis://"+s.Addrs()[0]+"?sentinel=nobody")
	if !errors.Is(err, lock.ErrRefused) {
		t.Errorf("%v", err)
	}
	t.Log(err)
}

// A master that was made a replica lacks what was locked at the new one.
func TestReplicaDoesNotEndALock(t *testing.T) {
	s := startServer(t)
	ctx, admin, st := t.Context(), s.admin(), openStore(t, s.url(""))
	alone, others, reads := st.lock(t, "n"), st.lock(t, "others"), st.claim("read")
	reads.Others = driver.Any
	must(t, reads.Take(ctx))
	must(t, admin.Del(ctx, st.entry(alone).keys.Lock, st.entry(reads).keys.Holders()).Err())
	must(t, admin.Set(ctx, st.entry(others).keys.Lock, "another 0 owner", 0).Err())
	must(t, admin.ReplicaOf(ctx, "127.0.0.1", "1").Err())
	for _, c := range []claim{alone, others, reads} {
		if err := c.Renew(ctx); !errors.Is(err, driver.ErrUnavailable) {
			t.Errorf("%s renewed at a replica: %v", c.Name, err)
		}
	}
	st.contended.add("others") // so it is asked for by a script
	for _, n := range []int{0, driver.Any} {
		late := st.claim("others")
		late.Others = n
		if err := late.Take(ctx); !errors.Is(err, driver.ErrUnavailable) {
			t.Errorf("a replica has an old lock, which is asked for: %v", err)
		}
	}
	must(t, admin.ReplicaOf(ctx, "NO", "ONE").Err())
	for _, c := range []claim{alone, others, reads} {
		if err := c.Renew(ctx); !errors.Is(err, driver.ErrTaken) {
			t.Errorf("%s renewed at the master: %v", c.Name, err)
		}
	}
}

// A demoted node is left for the one that an address leads to now: a client that
// holds on to its connections would get READONLY for ever.
func TestDemoted(t *testing.T) {
	s := startServer(t)
	ctx, admin := t.Context(), s.admin()
	client := goredis.NewClient(&goredis.Options{Addr: s.Addr()})
	defer client.Close()
	l, err := New(ctx, client, Options{})
	must(t, err)
	defer l.Close()
	must(t, admin.ReplicaOf(ctx, "127.0.0.1", "1").Err())
	before := redisconn.InfoField(admin.Info(ctx, "stats").Val(), "total_connections_received")
	for range 3 {
		if _, err := l.TryAcquire(ctx, "n"); !errors.Is(err, lock.ErrUnavailable) || !strings.Contains(err.Error(), "READONLY") {
			t.Errorf("%v", err)
		}
	}
	if after := redisconn.InfoField(admin.Info(ctx, "stats").Val(), "total_connections_received"); after == before {
		t.Error("connections to a demoted node were kept")
	}
	must(t, admin.ReplicaOf(ctx, "NO", "ONE").Err())
	h, err := l.TryAcquire(ctx, "n")
	must(t, err)
	must(t, h.Release(ctx))
}

// A master that is demoted ends each WAIT with an error of its own. That passes, like the rest
// of a failover.
func TestDemotedWhileReplicasAreAwaited(t *testing.T) {
	s := startServer(t)
	ctx, admin := t.Context(), s.admin()
	l, err := lock.Open(ctx, s.url("?replicas=1&replica_timeout=2s"))
	must(t, err)
	defer l.Close()
	tried := make(chan error, 1)
	go func() {
		_, err := l.TryAcquire(ctx, "n")
		tried <- err
	}()
	within(t, 2*time.Second, "the server to wait for a replica", func() bool {
		return redisconn.InfoField(admin.Info(ctx, "clients").Val(), "blocked_clients") == "1"
	})
	must(t, admin.ReplicaOf(ctx, "127.0.0.1", "1").Err())
	if err := <-tried; !errors.Is(err, lock.ErrUnavailable) || !strings.Contains(err.Error(), "UNBLOCKED") {
		t.Errorf("%v, want %v that says why", err, lock.ErrUnavailable)
	}
}

// After READONLY the client connects again, perhaps to a server that is silent. That holds up no
// caller whose ctx has ended.
func TestSilentAfterADemotion(t *testing.T) {
	s := startServer(t)
	ctx := t.Context()
	var silent atomic.Bool
	client := goredis.NewClient(&goredis.Options{Addr: s.Addr(), DialTimeout: 20 * time.Second, Dialer: func(ctx context.Context, network, addr string) (net.Conn, error) {
		if silent.Load() {
			<-ctx.Done()
			return nil, ctx.Err()
		}
		return new(net.Dialer).DialContext(ctx, network, addr)
	}})
	defer client.Close()
	l, err := New(ctx, client, Options{})
	must(t, err)
	defer l.Close()
	must(t, s.admin().ReplicaOf(ctx, "127.0.0.1", "1").Err())
	if _, err := l.TryAcquire(ctx, "n"); !errors.Is(err, lock.ErrUnavailable) {
		t.Errorf("at a replica: %v, want %v", err, lock.ErrUnavailable)
	}
	silent.Store(true)
	short, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
	defer cancel()
	began := time.Now()
	if _, err := l.TryAcquire(short, "n"); !errors.Is(err, lock.ErrUnavailable) {
		t.Errorf("with a silent server: %v, want %v", err, lock.ErrUnavailable)
	}
	if took := time.Since(began); took > 3*time.Second {
		t.Errorf("a call with 100ms took %v", took)
	}
}

func TestDo_MixedBatchWithoutReplicas_GrantsNothing(t *testing.T) {
	t.Parallel()
	ctx, s := expect.Context(t), openStore(t, startServer(t).url("?replicas=1&replica_timeout=1ms"))
	check := func(c *driver.Claim) {
		t.Helper()
		if c.State != driver.Unknown || !strings.Contains(fmt.Sprint(c.Err), "0 of 1 replicas") {
			t.Errorf("%s, operation %d: got %+v, want too few replicas", c.Name, c.Op, c.Answer)
		}
	}
	released := s.claim("released")
	_ = released.Take(ctx)
	released.Op = driver.Free
	call := []*driver.Claim{&released.Claim.Claim} // a release needs no WAIT, but the rest of its call does
	claims := []claim{s.claim("a"), s.claim("b"), s.claim("shared")}
	claims[2].Others = driver.Any
	for _, c := range claims {
		call = append(call, &c.Claim.Claim)
	}
	s.Do(ctx, call)
	for _, c := range slices.Concat(call[1:], renewAll(ctx, s, claims)) {
		check(c)
	}
}

// waitHook counts the pipelines in which WAIT follows a different command.
type waitHook struct {
	argsHook
	pipelines atomic.Int32
}

func (h *waitHook) ProcessPipelineHook(next goredis.ProcessPipelineHook) goredis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []goredis.Cmder) error {
		if len(cmds) > 1 && cmds[1].Name() == "wait" {
			h.pipelines.Add(1)
		}
		return next(ctx, cmds)
	}
}

// WAIT covers only the writes of its own connection.
func TestAcquire_WithReplicas_WaitSharesThePipeline(t *testing.T) {
	t.Parallel()
	client := startServer(t).admin()
	hook := &waitHook{argsHook: argsHook{change: func([]any) {}}}
	client.AddHook(hook)
	s := onClient(t, client, Options{Replicas: 1, ReplicaTimeout: time.Millisecond, Counter: true})
	err := s.claim("n").Take(expect.Context(t))
	if n := hook.pipelines.Load(); n != 2 {
		t.Errorf("WAIT was sent %d times together with the write, want once with the script's digest and once with its source: %v", n, err)
	}
}
