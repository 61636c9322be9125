//go:build linux

package operations

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// redisGroup is a master with its replicas, on which a schedule plays faults.
type redisGroup struct {
	*testing.T
	failoverSystem

	random   *rand.Rand
	timeline *timeline
	servers  []*testserver.Redis // in the order in which they are promoted; in a Cluster, those of one shard
	master   *testserver.Redis   // the last one that was promoted
	admins   map[*testserver.Redis]*goredis.Client

	witnesses []string // see writeWitness
}

// failoverSystem is what Sentinels and a Cluster do differently.
type failoverSystem interface {
	url() string
	// usersClient returns a go-redis client with default options.
	usersClient() goredis.UniversalClient
	// order begins a planned failover, and returns the replica that takes over.
	order() *testserver.Redis
	// join starts another replica of the master.
	join() *testserver.Redis
	// agrees reports whether the Sentinels or the other nodes know the master and all its replicas.
	agrees() bool
}

// groupOptions returns stock settings, apart from those that let a fault pass sooner.
func groupOptions(args ...string) testserver.RedisOptions {
	return testserver.RedisOptions{Stock: true, ConfigFile: true, Args: append(args, "--repl-diskless-sync-delay", "0")}
}

func newRedisGroup(t *testing.T, random *rand.Rand, servers []*testserver.Redis, others ...*testserver.Redis) *redisGroup {
	g := &redisGroup{
		T: t, random: random, timeline: newTimeline(t), servers: servers, master: servers[0],
		admins: make(map[*testserver.Redis]*goredis.Client),
	}
	for _, server := range slices.Concat(servers, others) {
		g.adopt(server)
	}
	return g
}

// adopt connects to a server, and has its log kept.
func (g *redisGroup) adopt(server *testserver.Redis) {
	admin := goredis.NewClient(&goredis.Options{Addr: server.Addr(), DialerRetries: 1, ReadTimeout: 30 * time.Second})
	g.admins[server] = admin
	g.Cleanup(func() {
		_ = admin.Close()
		g.timeline.addLogOf(server)
	})
}

func (g *redisGroup) must(err error) {
	g.Helper()
	expect.OK(g.T, err)
}

func (g *redisGroup) do(server *testserver.Redis, args ...any) {
	g.Helper()
	g.must(g.admins[server].Do(g.Context(), args...).Err())
}

// await polls ok. Some conditions take dozens of requests.
func (g *redisGroup) await(what string, ok func() bool) {
	g.Helper()
	expect.Within(g.T, 2*time.Minute, what, func() bool {
		done := ok()
		if !done {
			time.Sleep(50 * time.Millisecond)
		}
		return done
	})
}

func (g *redisGroup) sleepUpTo(most time.Duration) {
	time.Sleep(time.Duration(g.random.Int64N(int64(most))))
}

// openLocker is lock.Open. The Locker's log goes to the timeline, under the caller's name.
func (g *redisGroup) openLocker(ctx context.Context, caller string) (lock.Locker, error) {
	return lock.Open(ctx, g.url(), lock.Logger(g.timeline.logger(caller)))
}

// open returns a Locker that lasts until the test ends.
func (g *redisGroup) open(caller string) lock.Locker {
	l, err := g.openLocker(g.Context(), caller)
	g.must(err)
	g.Cleanup(func() { _ = l.Close() })
	return l
}

// replicas returns all servers but the master. The first one is promoted next, if it is ready.
func (g *redisGroup) replicas() []*testserver.Redis {
	return slices.DeleteFunc(slices.Clone(g.servers), func(s *testserver.Redis) bool { return s == g.master })
}

func (g *redisGroup) anyReplica() *testserver.Redis {
	return g.replicas()[g.random.IntN(len(g.servers)-1)]
}

// spare returns the replica that is promoted last.
func (g *redisGroup) spare() *testserver.Redis { return g.replicas()[len(g.servers)-2] }

func (g *redisGroup) isMaster(server *testserver.Redis) bool {
	return strings.Contains(g.replication(server), "role:master")
}

func (g *redisGroup) replication(server *testserver.Redis) string {
	return g.admins[server].Info(g.Context(), "replication").Val()
}

func (g *redisGroup) isAttached(replica *testserver.Redis) bool {
	return strings.Contains(g.replication(g.master), fmt.Sprintf(",port=%d,", replica.Port()))
}

// isOnline reports whether a replica has the master's data, and gets its writes.
func (g *redisGroup) isOnline(replica *testserver.Redis) bool {
	return strings.Contains(g.replication(g.master), fmt.Sprintf(",port=%d,state=online", replica.Port())) &&
		strings.Contains(g.replication(replica), "master_link_status:up")
}

func (g *redisGroup) awaitOnline(replica *testserver.Redis) {
	g.await(replica.Addr()+" to be online", func() bool { return g.isOnline(replica) })
}

// awaitHealthy returns when there is one master, all other servers have its data, and that is known.
func (g *redisGroup) awaitHealthy() {
	g.await("one master with all its replicas", func() bool {
		time.Sleep(150 * time.Millisecond)
		if i := slices.IndexFunc(g.servers, g.isMaster); i >= 0 && !g.isMaster(g.master) {
			g.master = g.servers[i] // a failover that the schedule did not order
		}
		return !slices.ContainsFunc(g.replicas(), func(r *testserver.Redis) bool { return !g.isOnline(r) }) && g.agrees()
	})
	for _, server := range g.servers {
		g.do(server, "config", "set", "repl-diskless-sync-delay", 0)
	}
	g.timeline.add("all servers are healthy")
}

// crash kills a server, which also loses its snapshot. So it needs a full sync when it returns.
func (g *redisGroup) crash(server *testserver.Redis) {
	g.timeline.add("%d crashes", server.Port())
	g.must(server.Kill())
	if err := os.Remove(filepath.Join(server.Dir(), "dump.rdb")); !errors.Is(err, os.ErrNotExist) {
		g.must(err)
	}
}

// restart starts a server, after a clean stop if it runs.
func (g *redisGroup) restart(server *testserver.Redis) {
	g.timeline.add("%d restarts", server.Port())
	g.timeline.addLogOf(server)
	g.must(server.Restart())
}

// freeze stops servers until resume is called.
func (g *redisGroup) freeze(servers ...*testserver.Redis) (resume func()) {
	for _, server := range servers {
		g.timeline.add("%d freezes", server.Port())
		g.must(server.Pause())
	}
	return func() {
		for _, server := range servers {
			g.timeline.add("%d resumes", server.Port())
			g.must(server.Resume())
		}
	}
}

// beginFullSync returns while the master copies its data to the replica that start returns. The
// master waits for 3 to 5 s before it sends them, and by default for 5 s.
func (g *redisGroup) beginFullSync(start func() *testserver.Redis) *testserver.Redis {
	g.do(g.master, "config", "set", "repl-diskless-sync-delay", 3+g.random.IntN(3))
	replica := start()
	g.await(replica.Addr()+" to ask for the data", func() bool { return g.isAttached(replica) })
	return replica
}

// resyncSpare stops the spare replica for up to 6 s, and returns during its full sync.
func (g *redisGroup) resyncSpare() {
	spare := g.spare()
	g.crash(spare)
	g.sleepUpTo(6 * time.Second)
	g.beginFullSync(func() *testserver.Redis {
		g.restart(spare)
		return spare
	})
}

// failOver orders a failover, and returns when the replica has become a master.
func (g *redisGroup) failOver() {
	g.writeWitness()
	g.awaitPromotion(g.order())
}

func (g *redisGroup) awaitPromotion(candidates ...*testserver.Redis) {
	g.await("a replica to become the master", func() bool {
		i := slices.IndexFunc(candidates, g.isMaster)
		if i >= 0 {
			g.master = candidates[i]
		}
		return i >= 0
	})
	g.timeline.add("%d is a master", g.master.Port())
}

// witnessPrefix puts a key on a Cluster's first shard.
const witnessPrefix = "{b}witness"

// writeWitness writes a key before a failover begins, and waits until the replicas that are online have
// it. So a later master lacks it only if Redis has promoted a server that was not replicating. That
// loses locks which no client can save, except by granting none while any replica is away.
func (g *redisGroup) writeWitness() {
	key := fmt.Sprint(witnessPrefix, time.Now().UnixNano())
	online := strings.Count(g.replication(g.master), "state=online")
	_, err := g.admins[g.master].Pipelined(g.Context(), func(p goredis.Pipeliner) error {
		p.Set(g.Context(), key, "", 0)
		p.Do(g.Context(), "wait", online, 10_000)
		return nil
	})
	g.must(err)
	g.witnesses = append(g.witnesses, key)
}

// lostWitness reports whether the master lacks a witness that was written since the last call.
func (g *redisGroup) lostWitness() bool {
	keys := g.witnesses
	if g.witnesses = nil; keys == nil {
		return false
	}
	found, err := g.admins[g.master].Exists(g.Context(), keys...).Result()
	g.must(err)
	return int(found) < len(keys)
}
