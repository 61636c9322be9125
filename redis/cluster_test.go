package redis

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"sync"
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

// oddNames are names that a store may take for something else.
var oddNames = []string{
	"{}", "a{", "}a", "{a}{b}", "a{b", "{", "}", "}{", "{a}", "%7B", "%", "a b", "a/b", "a//b", "/", ".", "..", "*", "?", "[x]",
	"a\nb", "a\x00b", "\xff", "ünï", "🔒", "a:queue", "a}:queue", ":token", "~", strings.Repeat("x", 512), strings.Repeat("{", 512),
}

func clusterURL(c *testserver.RedisCluster, query string) string {
	return "redis://" + strings.Join(c.Addrs(), ",") + query
}

func TestCluster(t *testing.T) {
	t.Parallel()
	c := testserver.NeedRedisCluster(t, 3)
	ctx := t.Context()
	admin := goredis.NewClusterClient(&goredis.ClusterOptions{Addrs: c.Addrs()})
	t.Cleanup(func() { admin.Close() })

	t.Run("any name", func(t *testing.T) {
		for _, query := range []string{"?fencing=counter", "?fencing=counter&prefix=app:%7Bx%7D/v1%20", "?fencing=counter&prefix=half%7B"} {
			s := openStore(t, clusterURL(c, query))
			names := oddNames
			for i := range 300 {
				names = append(names, "name-"+strconv.Itoa(i))
			}
			for _, name := range names {
				c := s.claim(name)
				if err := c.Take(ctx); err != nil || c.Token <= 0 {
					t.Fatalf("%q with %s: %+v, %v", name, query, c.Answer, err)
				}
				must(t, c.Renew(ctx))
				must(t, c.Free(ctx))
			}
		}
	})

	t.Run("hand-off and tokens", func(t *testing.T) {
		s1, s2 := openStore(t, clusterURL(c, "?fencing=counter")), openStore(t, "redis://"+c.Addrs()[0]+"?cluster=true&fencing=counter")
		var last int64
		for i := range 30 { // of each node's slots some
			name := fmt.Sprint("handed ", i)
			c1, c2 := s1.lock(t, name), s2.enqueue(t, name)
			must(t, c1.Free(ctx))
			c2.takeOver(t)
			token := c2.Token
			if err := c2.Take(ctx); err != nil || c2.Token != token {
				t.Errorf("asked again: token %d after %d, %v", c2.Token, token, err)
			}
			if token <= c1.Token {
				t.Errorf("token %d after %d", token, c1.Token)
			}
			must(t, c2.Free(ctx))
			last = max(last, token)
		}
		if now := time.Now().UnixMicro(); last > now+time.Minute.Microseconds() || last < now-time.Hour.Microseconds() {
			t.Errorf("the token %d is far from the time in µs, %d", last, now)
		}
	})

	t.Run("one node is away", func(t *testing.T) {
		l := openLocker(t, clusterURL(c, ""))
		var there, away []string
		for i := 0; len(there) < 50 || len(away) < 200; i++ {
			name := fmt.Sprint("away ", i)
			if key := redisconn.KeysOf(redisconn.DefaultPrefix, name).Lock; int(redisconn.HashSlot(key))*3/redisconn.HashSlots == 0 {
				away = append(away, name)
			} else {
				there = append(there, name)
			}
		}
		pair := func(name string) error {
			h, err := l.TryAcquire(ctx, name)
			if err != nil {
				return err
			}
			return h.Release(ctx)
		}
		for _, name := range there { // connections, scripts
			must(t, pair(name))
		}
		must(t, c.Nodes[0].Pause())
		var hanging sync.WaitGroup
		var back atomic.Int64
		for _, name := range away {
			hanging.Go(func() {
				_ = pair(name)
				back.Add(1)
			})
		}
		time.Sleep(50 * time.Millisecond) // they hang
		// Only a few, since the cluster gives the node up after 2 s.
		for _, name := range there[:5] {
			must(t, pair(name))
		}
		if n := back.Load(); n > 0 {
			t.Errorf("5 locks on the other nodes were there only when %d had given up on the one that is away", n)
		}
		must(t, c.Nodes[0].Resume())
		hanging.Wait()
		within(t, 20*time.Second, "the node to be back", func() bool { return pair(away[0]) == nil })
	})

	t.Run("locks come and go while a slot moves", func(t *testing.T) {
		s1, s2 := openStore(t, clusterURL(c, "")), openStore(t, clusterURL(c, ""))
		holds, waits := s1.lock(t, "moving"), s2.enqueue(t, "moving")
		stay := moveSlot(t, c, s1.entry(holds).keys.Lock)
		for range 3 { // the first lock is at the old node, the others at the new one
			if err := waits.Take(ctx); !errors.Is(err, expect.ErrHeld) {
				t.Errorf("a lock that is held: %v", err)
			}
			must(t, holds.Renew(ctx))
			must(t, holds.Free(ctx))
			holds, waits = waits, s1.claim("moving")
			within(t, 10*time.Second, "the next holder", func() bool { return holds.Take(ctx) == nil })
		}
		must(t, holds.Free(ctx))
		stay()

		reads := s1.claim("read")
		reads.Others = driver.Any
		must(t, reads.Take(ctx))
		stay = moveSlot(t, c, s1.entry(reads).keys.Lock)
		must(t, reads.Renew(ctx))
		must(t, reads.Free(ctx))
		stay()

		reads = s1.claim("read")
		reads.Others = driver.Any
		must(t, reads.Take(ctx))
		writes := s2.enqueue(t, "read")
		stay = moveSlot(t, c, s1.entry(reads).keys.Lock)
		must(t, reads.Free(ctx))
		within(t, 10*time.Second, "the writer's turn", func() bool { return writes.Take(ctx) == nil })
		must(t, writes.Free(ctx))
		stay()
	})

	t.Run("a slot moves under a lock", func(t *testing.T) {
		s1, s2 := openStore(t, clusterURL(c, "?fencing=counter")), openStore(t, clusterURL(c, "?fencing=counter"))
		c1, c2 := s1.lock(t, "moved"), s2.enqueue(t, "moved")
		slot := redisconn.HashSlot(s1.entry(c1).keys.Lock)
		from := c.Nodes[int(slot)*3/redisconn.HashSlots]
		to := c.Nodes[(int(slot)*3/redisconn.HashSlots+1)%3]
		fromID, toID := nodeID(t, from), nodeID(t, to)
		source, target := adminOf(t, from), adminOf(t, to)
		must(t, target.Do(ctx, "cluster", "setslot", slot, "importing", fromID).Err())
		must(t, source.Do(ctx, "cluster", "setslot", slot, "migrating", toID).Err())
		// The keys go one by one: with some here and some there, the server
		// answers TRYAGAIN, which passes.
		keys := source.ClusterGetKeysInSlot(ctx, int(slot), 100).Val()
		if len(keys) != 4 { // lock, queue, waiters, counter
			t.Fatalf("the slot has the keys %q", keys)
		}
		must(t, source.Migrate(ctx, to.Host(), strconv.Itoa(to.Port()), keys[0], 0, time.Second).Err())
		if err := c1.Renew(ctx); err != nil && !errors.Is(err, driver.ErrUnavailable) {
			t.Errorf("Renew in the middle: %v", err)
		}
		for _, k := range keys[1:] {
			must(t, source.Migrate(ctx, to.Host(), strconv.Itoa(to.Port()), k, 0, time.Second).Err())
		}
		must(t, c1.Renew(ctx)) // ASK
		for _, node := range c.Nodes {
			must(t, adminOf(t, node).Do(ctx, "cluster", "setslot", slot, "node", toID).Err())
		}
		must(t, c1.Renew(ctx)) // MOVED
		must(t, c1.Free(ctx))
		c2.takeOver(t)
		if c2.Token <= c1.Token {
			t.Errorf("token %d after %d", c2.Token, c1.Token)
		}
		must(t, c2.Free(ctx))
	})

	t.Run("a plain client", func(t *testing.T) {
		_, err := expect.Open(ctx, "redis://"+c.Addrs()[0])
		if !errors.Is(err, driver.ErrUnsupported) || !strings.Contains(err.Error(), "cluster=true") {
			t.Errorf("%v", err)
		}
	})

	t.Run("rights", func(t *testing.T) {
		rules := append([]any{"acl", "setuser", "u", "reset", "on", ">pw", "~app:*", "&app:*", "+cluster|slots"}, asAny(rights)...)
		must(t, admin.ForEachMaster(ctx, func(ctx context.Context, node *goredis.Client) error { return node.Do(ctx, rules...).Err() }))
		url := strings.Replace(clusterURL(c, "?prefix=app:"), "://", "://u:pw@", 1)
		if _, err := expect.Open(ctx, url); !errors.Is(err, lock.ErrRefused) || !strings.Contains(err.Error(), "+asking") {
			t.Errorf("without ASKING: %v", err)
		}
		must(t, admin.ForEachMaster(ctx, func(ctx context.Context, node *goredis.Client) error {
			return node.Do(ctx, "acl", "setuser", "u", "+asking").Err()
		}))
		lifeCycle(t, url, true)
	})

	t.Run("residue", func(t *testing.T) {
		must(t, admin.ForEachMaster(ctx, func(ctx context.Context, node *goredis.Client) error {
			for _, k := range residue(t, node, "*") {
				if !strings.HasSuffix(k, "token") {
					t.Errorf("left at %v: %q", node, k)
				}
			}
			return nil
		}))
	})

	t.Run("CLUSTERDOWN", func(t *testing.T) {
		s := openStore(t, clusterURL(c, ""))
		must(t, c.Nodes[2].Kill())
		defer func() { must(t, c.Nodes[2].Restart()) }()
		within(t, 30*time.Second, "the cluster to be down", func() bool {
			c := s.claim("n")
			err := c.Take(ctx)
			if err == nil {
				err = c.Free(ctx)
			}
			if err == nil {
				return false
			}
			if !errors.Is(err, driver.ErrUnavailable) {
				t.Errorf("%v", err)
			}
			return strings.Contains(err.Error(), "CLUSTERDOWN")
		})
	})
}

// heldInCluster returns n held locks that are on the first of three masters, or on the others.
func heldInCluster(t *testing.T, l lock.Locker, n int, onFirst bool, opts ...lock.Option) []*lock.Handle {
	t.Helper()
	held := make([]*lock.Handle, n)
	var next atomic.Int64
	var takers sync.WaitGroup
	for first := range min(n, 500) {
		takers.Go(func() {
			for i := first; i < n; {
				name := strconv.FormatInt(next.Add(1), 10)
				if isFirst := redisconn.HashSlot(name) < redisconn.HashSlots/3; isFirst != onFirst {
					continue
				}
				var err error
				if held[i], err = l.Acquire(expect.Context(t), name, opts...); err != nil {
					t.Error(err)
					return
				}
				i += 500
			}
		})
	}
	if takers.Wait(); t.Failed() {
		t.FailNow()
	}
	return held
}

func TestRenew_OneMasterOfManyLocksIsSilent_Long(t *testing.T) {
	c := testserver.NeedRedisCluster(t, 3)
	for _, node := range c.Nodes {
		must(t, adminOf(t, node).ConfigSet(t.Context(), "cluster-node-timeout", "60000").Err())
	}
	l := openLocker(t, clusterURL(c, ""), lock.Logger(slog.New(slog.DiscardHandler)))
	began := time.Now()
	held := heldInCluster(t, l, 20_000, true)
	// Renewing them costs this process about as much as taking them: seconds, on a busy machine.
	ttl := max(3*time.Second, 2*time.Since(began)).Round(time.Second)
	held = append(held, heldInCluster(t, l, 20, false, lock.TTL(ttl))...)
	must(t, c.Nodes[0].Pause())
	time.Sleep(14 * time.Second) // every lock is due meanwhile
	must(t, c.Nodes[0].Resume())
	if lost := slices.DeleteFunc(held, func(h *lock.Handle) bool { return h.Err() == nil }); len(lost) > 0 {
		t.Errorf("%d locks were lost, the last with TTL %v", len(lost), lost[len(lost)-1].TTL())
	}
}

// When a node has died, the Locker soon finds the one that has its slots now.
func TestClusterFailover(t *testing.T) {
	t.Parallel()
	c := testserver.NeedRedisCluster(t, 3)
	ctx, s := t.Context(), openStore(t, clusterURL(c, ""))
	name, slot := "", redisconn.HashSlots
	for i := 0; slot*3/redisconn.HashSlots != 0; i++ {
		name = strconv.Itoa(i)
		slot = int(redisconn.HashSlot(s.keyspace.Keys(name).Lock))
	}
	must(t, s.lock(t, name).Free(ctx))
	heir := nodeID(t, c.Nodes[1])
	for _, node := range c.Nodes[1:] {
		must(t, adminOf(t, node).ConfigSet(ctx, "cluster-require-full-coverage", "no").Err())
		must(t, adminOf(t, node).Do(ctx, "cluster", "setslot", slot, "node", heir).Err())
	}
	must(t, c.Nodes[0].Kill())
	within(t, 15*time.Second, "a lock from the node that has the slot now", func() bool { return s.claim(name).Take(ctx) == nil })
}

func nodeID(t *testing.T, r *testserver.Redis) string {
	t.Helper()
	id, err := adminOf(t, r).ClusterMyID(t.Context()).Result()
	must(t, err)
	return id
}

func asAny(words []string) (all []any) {
	for _, w := range words {
		all = append(all, w)
	}
	return all
}

// moveSlot begins to move a key's slot to the next node, and returns what gives that up.
func moveSlot(t *testing.T, c *testserver.RedisCluster, key string) (stay func()) {
	t.Helper()
	slot := redisconn.HashSlot(key)
	from, to := c.Nodes[int(slot)*len(c.Nodes)/redisconn.HashSlots], c.Nodes[(int(slot)*len(c.Nodes)/redisconn.HashSlots+1)%len(c.Nodes)]
	must(t, adminOf(t, to).Do(t.Context(), "cluster", "setslot", slot, "importing", nodeID(t, from)).Err())
	must(t, adminOf(t, from).Do(t.Context(), "cluster", "setslot", slot, "migrating", nodeID(t, to)).Err())
	return func() {
		for _, node := range []*testserver.Redis{to, from} {
			must(t, adminOf(t, node).Do(t.Context(), "cluster", "setslot", slot, "stable").Err())
		}
	}
}
