package redisconn

import (
	"cmp"
	"context"
	"net"
	"slices"
	"strconv"
	"sync"

	goredis "github.com/redis/go-redis/v9"
)

// go-redis reads a Cluster's topology with CLUSTER SHARDS, and without that command with CLUSTER SLOTS.
// Only SHARDS shows the masters without hash slots. Such a master may be dead and replaced, or hold
// the keys of a slot that it imports.

// ForEachMaster is that of cluster, without the failed masters that have no hash slots.
func ForEachMaster(ctx context.Context, cluster *goredis.ClusterClient, fn func(context.Context, *goredis.Client) error) error {
	shards := sync.OnceValue(func() []goredis.ClusterShard { return cluster.ClusterShards(ctx).Val() })
	return cluster.ForEachMaster(ctx, func(ctx context.Context, master *goredis.Client) error {
		if !ownsSampledSlot(ctx, cluster, master) && failedWithoutSlots(shards(), master.Options().NodeAddress) {
			return nil
		}
		return fn(ctx, master)
	})
}

// ownsSampledSlot looks master up in the client's slot map. That saves a request in the usual case,
// which might go to a master that does not answer.
func ownsSampledSlot(ctx context.Context, cluster *goredis.ClusterClient, master *goredis.Client) bool {
	for key := range 1000 {
		if owner, _ := cluster.MasterForKey(ctx, strconv.Itoa(key)); owner == master {
			return true
		}
	}
	return false
}

func failedWithoutSlots(shards []goredis.ClusterShard, addr string) bool {
	host, port := splitAddr(addr)
	return slices.ContainsFunc(shards, func(shard goredis.ClusterShard) bool {
		return len(shard.Slots) == 0 && slices.ContainsFunc(shard.Nodes, func(node goredis.Node) bool {
			sameHost := cmp.Or(node.Endpoint, host) == host
			samePort := node.Port == port || node.TLSPort == port
			return sameHost && samePort && node.Health == "fail"
		})
	})
}

func splitAddr(addr string) (host string, port int64) {
	host, text, _ := net.SplitHostPort(addr)
	port, _ = strconv.ParseInt(text, 10, 64)
	return host, port
}

// topologyHook is the routeHook of a Cluster's node. It makes go-redis route by CLUSTER SLOTS. By
// SHARDS it sends nothing to a master that is flagged as failed, which lasts for up to twice the node
// timeout after its return. It also gives the flag of a node without an address to the node that it asked.
type topologyHook struct{ routeHook }

func (h topologyHook) ProcessHook(next goredis.ProcessHook) goredis.ProcessHook {
	send := h.routeHook.ProcessHook(next)
	sendAll := h.ProcessPipelineHook(nil)
	return func(ctx context.Context, cmd goredis.Cmder) error {
		asked, ok := cmd.(*goredis.ClusterShardsCmd)
		if !ok {
			return send(ctx, cmd)
		}
		slots := goredis.NewClusterSlotsCmd(ctx, "cluster", "slots")
		shards := goredis.NewClusterShardsCmd(ctx, "cluster", "shards") // optional: it needs Redis 7, and a right
		err := sendAll(ctx, []goredis.Cmder{slots, shards})
		if slots.Err() != nil || slots.Val() == nil {
			return cmp.Or(slots.Err(), err)
		}
		asked.SetVal(append(asShards(slots.Val()), newMasters(shards.Val(), slots.Val())...))
		return nil
	}
}

// asShards returns a shard for each range of hash slots.
func asShards(ranges []goredis.ClusterSlot) []goredis.ClusterShard {
	shards := make([]goredis.ClusterShard, len(ranges))
	for i, r := range ranges {
		shards[i].Slots = []goredis.SlotRange{{Start: int64(r.Start), End: int64(r.End)}}
		role := "master"
		for _, node := range r.Nodes {
			host, port := splitAddr(node.Addr)
			shards[i].Nodes = append(shards[i].Nodes, goredis.Node{ID: node.ID, Endpoint: host, Port: port, Role: role, Health: "online"})
			role = "replica"
		}
	}
	return shards
}

// newMasters returns the live masters that have no hash slots. They are marked as loading, so that
// only ForEachMaster reaches them: they may not have their users yet.
func newMasters(shards []goredis.ClusterShard, ranges []goredis.ClusterSlot) (added []goredis.ClusterShard) {
	routed := make(map[string]bool) // by ID
	for _, r := range ranges {
		for _, node := range r.Nodes {
			routed[node.ID] = true
		}
	}
	for _, shard := range shards {
		for _, node := range shard.Nodes {
			liveMaster := node.Role == "master" && node.Health == "online"
			hasAddr := node.Port != 0 || node.TLSPort != 0
			if liveMaster && hasAddr && !routed[node.ID] && len(shard.Slots) == 0 {
				node.Health = "loading"
				added = append(added, goredis.ClusterShard{Nodes: []goredis.Node{node}})
			}
		}
	}
	return added
}
