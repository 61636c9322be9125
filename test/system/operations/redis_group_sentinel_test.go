//go:build linux

package operations

import (
	"math/rand/v2"
	"net"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock/internal/harness/testserver"
)

// sentinelGroup is a redisGroup with three Sentinels.
type sentinelGroup struct {
	*redisGroup

	sentinels []*testserver.Redis
	addrs     []string
	leader    *testserver.Redis // the Sentinel that gets the next order
}

// sentinelUser is the name and the password with which the Sentinels log in at the servers.
const sentinelUser = "sentinel"

func sentinelOptions() testserver.RedisOptions {
	return groupOptions("--user", sentinelUser, "on", ">"+sentinelUser, "~*", "&*", "+@all")
}

func startSentinelGroup(t *testing.T, random *rand.Rand, replicas int) *sentinelGroup {
	s := testserver.NeedRedisSentinelsWith(t, replicas, 3, sentinelOptions())
	g := &sentinelGroup{
		redisGroup: newRedisGroup(t, random, append([]*testserver.Redis{s.Master}, s.Replicas...), s.Sentinels...),
		sentinels:  s.Sentinels, addrs: s.Addrs(),
	}
	g.failoverSystem = g
	g.chooseLeader()
	for i, server := range g.servers { // otherwise the Sentinels often choose the replica that a fault has emptied
		g.do(server, "config", "set", "replica-priority", i+1)
		g.do(server, "config", "rewrite")
	}
	for _, sentinel := range g.sentinels {
		g.do(sentinel, "sentinel", "set", testserver.SentinelMaster, "auth-user", sentinelUser, "auth-pass", sentinelUser)
		// A split vote delays the next one by twice this time.
		g.do(sentinel, "sentinel", "set", testserver.SentinelMaster, "failover-timeout", 10_000)
		// A frozen Sentinel stands for one that is cut off, which would not rest for 30 s afterwards.
		g.do(sentinel, "sentinel", "debug", "tilt-trigger", 60_000)
	}
	return g
}

func (g *sentinelGroup) url() string {
	return "redis://" + strings.Join(g.addrs, ",") + "?sentinel=" + testserver.SentinelMaster
}

func (g *sentinelGroup) usersClient() goredis.UniversalClient {
	return goredis.NewFailoverClient(&goredis.FailoverOptions{MasterName: testserver.SentinelMaster, SentinelAddrs: g.addrs})
}

func (g *sentinelGroup) chooseLeader() { g.leader = g.sentinels[g.random.IntN(len(g.sentinels))] }

func (g *sentinelGroup) followers() []*testserver.Redis {
	return slices.DeleteFunc(slices.Clone(g.sentinels), func(s *testserver.Redis) bool { return s == g.leader })
}

// named returns the address of the master according to a Sentinel.
func (g *sentinelGroup) named(sentinel *testserver.Redis) string {
	addr, _ := g.admins[sentinel].Do(g.Context(), "sentinel", "get-master-addr-by-name", testserver.SentinelMaster).StringSlice()
	return strings.Join(addr, ":")
}

// listed returns a Sentinel's entries of the replicas, by address.
func (g *sentinelGroup) listed(sentinel *testserver.Redis) map[string]map[string]string {
	replicas := goredis.NewMapStringStringSliceCmd(g.Context(), "sentinel", "replicas", testserver.SentinelMaster)
	_ = g.admins[sentinel].Process(g.Context(), replicas) // the caller waits for an entry
	entries := make(map[string]map[string]string)
	for _, entry := range replicas.Val() {
		entries[net.JoinHostPort(entry["ip"], entry["port"])] = entry
	}
	return entries
}

func (g *sentinelGroup) awaitSwitch(sentinel *testserver.Redis) {
	g.await("a Sentinel to name the master", func() bool { return g.named(sentinel) == g.master.Addr() })
}

func (g *sentinelGroup) order() (chosen *testserver.Redis) {
	g.awaitSwitch(g.leader)
	g.await("a replica that the Sentinel can promote", func() bool {
		named, entries := g.named(g.leader), g.listed(g.leader)
		for _, replica := range g.replicas() {
			if named == replica.Addr() || strings.Contains(entries[replica.Addr()]["flags"], "promoted") {
				chosen = replica
				return true
			}
		}
		// It refuses while a failover is in progress, and while it knows of no good replica.
		if g.admins[g.leader].Do(g.Context(), "sentinel", "failover", testserver.SentinelMaster).Err() == nil {
			g.timeline.add("SENTINEL FAILOVER at %d", g.leader.Port())
		}
		return false
	})
	return chosen
}

func (g *sentinelGroup) join() *testserver.Redis {
	o := sentinelOptions()
	o.ReplicaOf = g.master
	replica := testserver.NeedRedis(g, o)
	g.adopt(replica)
	return replica
}

func (g *sentinelGroup) agrees() bool {
	for _, sentinel := range g.sentinels {
		master := goredis.NewMapStringStringCmd(g.Context(), "sentinel", "master", testserver.SentinelMaster)
		_ = g.admins[sentinel].Process(g.Context(), master) // an error leaves the fields empty
		port, entries := strconv.Itoa(g.master.Port()), g.listed(sentinel)
		if master.Val()["port"] != port || master.Val()["flags"] != "master" {
			return false
		}
		for _, replica := range g.replicas() {
			entry, priority := entries[replica.Addr()], strconv.Itoa(slices.Index(g.servers, replica)+1)
			if entry["flags"] != "slave" || entry["master-link-status"] != "ok" || entry["master-port"] != port || entry["slave-priority"] != priority {
				return false
			}
		}
	}
	return true
}

// holdPromotion is failOver, but the Sentinels do not see that the replica has become a master until
// finish is called: it refuses their INFO.
func (g *sentinelGroup) holdPromotion() (finish func()) {
	replicas := g.replicas()
	for _, replica := range replicas {
		g.do(replica, "acl", "setuser", sentinelUser, "-info")
	}
	g.failOver()
	return func() {
		g.timeline.add("the replicas answer INFO again")
		for _, replica := range replicas {
			g.do(replica, "acl", "setuser", sentinelUser, "+@all")
			g.do(replica, "config", "rewrite") // the promotion has saved the rule
		}
	}
}

// awaitLinkDown returns when all Sentinels have known for 5 s that a running replica has no master.
func (g *sentinelGroup) awaitLinkDown(replica *testserver.Redis) {
	g.await("the Sentinels to see the replica's link down", func() bool {
		return !slices.ContainsFunc(g.sentinels, func(sentinel *testserver.Redis) bool {
			return g.listed(sentinel)[replica.Addr()]["master-link-status"] != "err"
		})
	})
	time.Sleep(5 * time.Second)
}
