package replicas

import (
	"context"
	"slices"

	goredis "github.com/redis/go-redis/v9"
)

// AskCluster is the Ask for the Cluster's master at addr. That master lists a replica that has taken
// over until it has heard of it, and is then a replica itself.
func AskCluster(ctx context.Context, q Question, master goredis.Cmdable, addr string, infoOf InfoOf) Answer {
	pipeline := master.Pipeline() // see redisconn.SendPipelined
	slots := pipeline.ClusterSlots(ctx)
	info := pipeline.Info(ctx, "replication")
	if _, err := pipeline.Exec(ctx); err != nil {
		return Guess(ctx, q)
	}
	if ParseInfo(info.Val()).IsReplica {
		return Answer{suspects: []suspect{{evidence: isMaster}}}
	}
	at := slices.IndexFunc(slots.Val(), func(s goredis.ClusterSlot) bool { return len(s.Nodes) > 0 && s.Nodes[0].Addr == addr })
	if at < 0 { // it imports its first hash slot, or the client has another address for it
		return Guess(ctx, q)
	}
	var listed []string
	for _, node := range slots.Val()[at].Nodes[1:] {
		listed = append(listed, node.Addr)
	}
	return weighListed(ctx, q, listed, infoOf)
}

// weighListed answers q from the replicas that a Cluster lists, whose addresses may differ from those
// in INFO. The list lacks replicas that have failed, and those that have had no data until just now.
func weighListed(ctx context.Context, q Question, listed []string, infoOf InfoOf) (a Answer) {
	responsive := q.found.Responsive() + q.found.Hidden
	if q.missing == nil && len(listed) <= responsive {
		return a
	}
	lacked := slices.DeleteFunc(slices.Clone(listed), q.found.has)
	likely := len(listed) > len(q.found.Attached)+q.found.Hidden || q.missing != nil
	for i, f := range probe(ctx, infoOf, lacked, &q) {
		if s, ok := f.suspect(lacked[i], likely); ok {
			a.suspects = append(a.suspects, s)
		}
	}
	if len(lacked) > 0 || q.gap >= idleAfter {
		return a
	}
	for _, r := range q.missing { // it was attached a moment ago, and is not listed yet
		if r.Responsive {
			a.suspects = append(a.suspects, suspect{r.Addr, silent})
		}
	}
	return a
}
