//go:build linux

package operations

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock/internal/harness/testserver"
)

// clusterGroup is the first of a Cluster's three shards. The others have one replica each.
type clusterGroup struct {
	*redisGroup

	others []*testserver.Redis
	addrs  []string
	option []any // of the next CLUSTER FAILOVER
}

const clusterShards = 3

func clusterOptions() testserver.RedisOptions {
	o := groupOptions("--cluster-node-timeout", "4000")
	o.Cluster = true
	return o
}

func startClusterGroup(t *testing.T, random *rand.Rand, replicas int) *clusterGroup {
	c := testserver.NeedReplicatedRedisCluster(t, clusterShards, clusterOptions())
	g := &clusterGroup{others: slices.Concat(c.Nodes[1:], c.Replicas[1:]), addrs: c.Addrs()}
	g.redisGroup = newRedisGroup(t, random, []*testserver.Redis{c.Nodes[0], c.Replicas[0]}, g.others...)
	g.failoverSystem = g
	for range replicas - 1 {
		g.join()
	}
	return g
}

func (g *clusterGroup) url() string { return "redis://" + strings.Join(g.addrs, ",") }

func (g *clusterGroup) usersClient() goredis.UniversalClient {
	return goredis.NewClusterClient(&goredis.ClusterOptions{Addrs: g.addrs})
}

// chooseOption chooses how the next failovers are ordered.
func (g *clusterGroup) chooseOption() {
	g.option = [][]any{nil, {"FORCE"}, {"TAKEOVER"}}[g.random.IntN(3)]
}

func (g *clusterGroup) order() (chosen *testserver.Redis) {
	g.await("a replica to win its election", func() bool { // the server gives an attempt up after 5 s
		replicas := g.replicas()
		i := slices.IndexFunc(replicas, g.isOnline)
		if i < 0 {
			return false
		}
		chosen = replicas[i]
		g.timeline.add("CLUSTER FAILOVER %v at %d", g.option, chosen.Port())
		g.do(chosen, append([]any{"CLUSTER", "FAILOVER"}, g.option...)...)
		return eventually(10*time.Second, func() bool { return g.isMaster(chosen) })
	})
	return chosen
}

func (g *clusterGroup) join() *testserver.Redis {
	replica := testserver.NeedRedis(g, clusterOptions())
	g.adopt(replica)
	for _, node := range slices.Concat(g.servers, g.others) { // gossip would take seconds
		g.do(replica, "cluster", "meet", node.Host(), node.Port())
	}
	id := g.admins[g.master].ClusterMyID(g.Context()).Val()
	g.await("a new node to know its master", func() bool { return g.admins[replica].ClusterReplicate(g.Context(), id).Err() == nil })
	g.servers = append(g.servers, replica)
	return replica
}

func (g *clusterGroup) agrees() bool {
	id := g.admins[g.master].ClusterMyID(g.Context()).Val()
	return id != "" && !slices.ContainsFunc(slices.Concat(g.servers, g.others), func(node *testserver.Redis) bool {
		nodes := g.admins[node].ClusterNodes(g.Context()).Val()
		healthy := strings.Contains(g.admins[node].ClusterInfo(g.Context()).Val(), "cluster_state:ok") && !strings.Contains(nodes, "fail")
		return !healthy || strings.Count(nodes, "slave "+id) != len(g.servers)-1
	})
}

// owns reports whether the lock of a name is on this shard. The name must need no escaping in a key.
func (g *clusterGroup) owns(name string) bool {
	slot, err := g.admins[g.master].ClusterKeySlot(g.Context(), name).Result()
	g.must(err)
	return slot < 16384/clusterShards
}
