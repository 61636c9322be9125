//go:build linux

package operations

import (
	"regexp"
	"slices"
	"strings"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/test/internal/catalog"
)

func init() {
	on := named("redis-cluster")
	define(
		Action{Operation: Switchover, On: on, Takes: 40 * time.Second, Do: func(c *Cell) { clusterPromote(c) }},
		Action{Operation: Failover, On: on, Takes: 40 * time.Second, Do: func(c *Cell) { clusterPromote(c, "takeover") }},
		Action{Operation: SilentMember, Variant: "default-timeout", On: on, Takes: time.Minute, Do: redisPauseMaster},
		Action{ // with the timeout that the page asks for
			Operation: SilentMember, On: on, Takes: 2 * time.Minute, Do: pauseEach,
			Options: catalog.Options{Settings: []string{"--cluster-node-timeout", "5000"}},
		},
		Action{Operation: NewMember, On: on, Takes: 30 * time.Second, Do: clusterAddMaster},
		Action{Operation: Resharding, On: on, Takes: 50 * time.Second, Do: clusterReshard},
	)
	except(Exception{
		On: on, In: []Operation{SilentMember}, Variants: []string{"default-timeout"}, Outcome: LocksLost, Maybe: true,
		Because: "By default a Cluster takes over 20 s to replace a master, in which no server renews its locks. Lower `cluster-node-timeout`.",
	})
}

// clusterPromote makes each replica the master, with an option of CLUSTER FAILOVER.
func clusterPromote(c *Cell, option ...any) {
	r := redisAdmin(c)
	for i := range r.Replicas {
		replica := redisClient(c, r.Replicas[i])
		c.Await("a replica to win its election", func() bool { // the server gives an attempt up after 5 s
			redisDo(c, r.Replicas[i:i+1], append([]any{"cluster", "failover"}, option...)...)
			return eventually(10*time.Second, func() bool { return strings.Contains(replica.Info(c.Context()).Val(), "role:master") })
		})
		redisAwaitInfo(c, r.Masters[i], "role:slave")
		c.AwaitRenewals()
	}
}

// clusterMigration is the move of one hash slot.
type clusterMigration struct {
	slot     int64
	from, to *goredis.Client
}

// clusterBeginMigrations begins to move each hash slot that has keys, from the master with an index
// to its target. Of the locks that ManyLocks adds, it moves one in fifty.
func clusterBeginMigrations(c *Cell, target func(i int) *testserver.Redis) (all []clusterMigration) {
	ctx := c.Bounded()
	for i, master := range redisAdmin(c).Masters {
		from, to := redisClient(c, master), redisClient(c, target(i))
		keys, err := from.Keys(ctx, "*").Result()
		c.Must(err)
		for n, key := range keys {
			if strings.Contains(key, manyLockPrefix) && n%50 != 0 { // a server syncs its configuration to disk at each step
				continue
			}
			if m := (clusterMigration{from.ClusterKeySlot(ctx, key).Val(), from, to}); !slices.Contains(all, m) {
				all = append(all, m)
			}
		}
	}
	for _, m := range all {
		c.Must(m.to.Do(ctx, "cluster", "setslot", m.slot, "importing", m.from.ClusterMyID(ctx).Val()).Err())
		c.Must(m.from.Do(ctx, "cluster", "setslot", m.slot, "migrating", m.to.ClusterMyID(ctx).Val()).Err())
	}
	c.Note("%d hash slots migrate", len(all))
	return all
}

func (m clusterMigration) moveKeys(c *Cell) {
	ctx := c.Bounded()
	host, port, _ := strings.Cut(m.to.Options().Addr, ":")
	keys, err := m.from.ClusterGetKeysInSlot(ctx, int(m.slot), 100).Result()
	c.Must(err)
	args := []any{"migrate", host, port, "", 0, 10_000, "keys"}
	for _, key := range keys {
		args = append(args, key)
	}
	if len(keys) > 0 {
		c.Must(m.from.Do(ctx, args...).Err())
	}
}

func (m clusterMigration) finish(c *Cell) {
	ctx := c.Bounded()
	m.moveKeys(c)
	id := m.to.ClusterMyID(ctx).Val()
	c.Must(m.to.Do(ctx, "cluster", "setslot", m.slot, "node", id).Err())
	c.Must(m.from.Do(ctx, "cluster", "setslot", m.slot, "node", id).Err())
}

// isKnownTo reports whether a node has the slot's new owner, and that owner's epoch.
func (m clusterMigration) isKnownTo(c *Cell, node *goredis.Client) bool {
	ctx := c.Bounded()
	id := m.to.ClusterMyID(ctx).Val()
	slots := node.ClusterSlots(ctx).Val() //nolint:staticcheck // Redis 6 has no CLUSTER SHARDS
	owns := slices.ContainsFunc(slots, func(s goredis.ClusterSlot) bool {
		return int64(s.Start) <= m.slot && m.slot <= int64(s.End) && s.Nodes[0].ID == id
	})
	return owns && clusterEpoch.FindString(node.ClusterInfo(ctx).Val()) == clusterEpoch.FindString(m.to.ClusterInfo(ctx).Val())
}

var clusterEpoch = regexp.MustCompile(`cluster_current_epoch:\d+`)

// clusterFinishMigrations waits for the masters to agree before it turns to another target. A target
// raises its epoch without consensus. If it has not heard of the last one's, it may lose its new
// slots again, and two masters then redirect to each other for good.
func clusterFinishMigrations(c *Cell, all []clusterMigration) {
	for i, m := range all {
		m.finish(c)
		if i+1 < len(all) && all[i+1].to == m.to {
			continue
		}
		for _, master := range redisAdmin(c).Masters {
			node := redisClient(c, master)
			c.Await("the masters to agree on a hash slot's owner", func() bool { return m.isKnownTo(c, node) })
		}
	}
}

// clusterReshard moves the locks to the next master. The migration outlasts their TTL.
func clusterReshard(c *Cell) {
	masters := redisAdmin(c).Masters
	all := clusterBeginMigrations(c, func(i int) *testserver.Redis { return masters[(i+1)%len(masters)] })
	c.AwaitRenewals()
	for _, m := range all {
		m.moveKeys(c)
	}
	time.Sleep(redisFaultTime)
	clusterFinishMigrations(c, all)
}

// clusterAddMaster moves the locks to a new master.
func clusterAddMaster(c *Cell) {
	r := redisAdmin(c)
	added := testserver.NeedRedis(c, r.Options)
	for _, node := range slices.Concat(r.Masters, r.Replicas) {
		redisDo(c, []*testserver.Redis{node}, "cluster", "meet", added.Host(), added.Port())
	}
	for _, node := range append(slices.Clone(r.Masters), added) {
		client := redisClient(c, node)
		c.Await("each master to know all nodes", func() bool {
			nodes := client.ClusterNodes(c.Context()).Val()
			return strings.Count(nodes, "\n") == len(r.Masters)+len(r.Replicas)+1 && !strings.Contains(nodes, "handshake") &&
				strings.Contains(client.ClusterInfo(c.Context()).Val(), "cluster_state:ok")
		})
	}
	clusterFinishMigrations(c, clusterBeginMigrations(c, func(int) *testserver.Redis { return added }))
}
