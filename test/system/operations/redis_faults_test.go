//go:build linux

package operations

import (
	"slices"
	"time"

	"github.com/interlock-go/lock/internal/harness/testserver"
)

// redisFault is a fault of a group of type G. It begins on healthy servers, and returns when all run again.
type redisFault[G any] struct {
	name        string
	needsSpare  bool // a second replica
	keepsMaster bool
	do          func(G)
}

// slowPromotion outlasts the time for which a Locker pauses without knowing more.
const slowPromotion = 5 * time.Second

// Consecutive seeds play the faults in this order, so the sample has the first ones.
var sentinelFaults = slices.Concat([]redisFault[*sentinelGroup]{
	{name: "SENTINEL FAILOVER during a full sync", needsSpare: true, do: func(g *sentinelGroup) { failOverDuringSync(g.redisGroup) }},
	{name: "a slow promotion", do: func(g *sentinelGroup) {
		finish := g.holdPromotion()
		time.Sleep(slowPromotion)
		finish()
	}},
	{name: "SENTINEL FAILOVER as a replica joins", do: func(g *sentinelGroup) {
		joined := g.beginFullSync(g.join)
		g.sleepUpTo(time.Second)
		g.failOver()
		for _, sentinel := range g.sentinels {
			g.awaitSwitch(sentinel)
		}
		g.must(joined.Kill()) // Sentinels that have not heard of it would leave it with the old master
	}},

	{name: "all Sentinels are silent during a promotion", do: func(g *sentinelGroup) {
		finish := g.holdPromotion()
		time.Sleep(newLockerDelay / 2) // some Lockers open after the promotion, and lock in the silence
		resume := g.freeze(g.sentinels...)
		time.Sleep(time.Second)
		g.sleepUpTo(time.Second)
		resume()
		finish()
	}},
	{name: "SENTINEL FAILOVER in quick succession", do: func(g *sentinelGroup) { failOverAgain(g.redisGroup, g.chooseLeader) }},
	{name: "a rolling restart", needsSpare: true, do: func(g *sentinelGroup) {
		restartInTurn(g.redisGroup, func() { g.awaitSwitch(g.leader) })
	}},

	{name: "SENTINEL FAILOVER 12 s after a replica's return", do: func(g *sentinelGroup) { failOverAfterReturn(g.redisGroup) }},
	{name: "a replica returns during SENTINEL FAILOVER", needsSpare: true, do: func(g *sentinelGroup) {
		spare := g.spare()
		g.crash(spare)
		g.sleepUpTo(6 * time.Second)
		g.do(g.master, "config", "set", "repl-diskless-sync-delay", g.random.IntN(2))
		g.failOver()
		g.restart(spare)
	}},
	{name: "SENTINEL FAILOVER while the other Sentinels are silent", do: func(g *sentinelGroup) {
		resume := g.freeze(g.followers()[:1+g.random.IntN(2)]...)
		g.sleepUpTo(2 * time.Second)
		g.failOver()
		g.sleepUpTo(6 * time.Second)
		resume()
	}},

	{name: "the new master and its Sentinel stall twice during a slow promotion", do: func(g *sentinelGroup) {
		finish := g.holdPromotion()
		for _, before := range []time.Duration{200 * time.Millisecond, 3 * time.Second} {
			time.Sleep(before)
			resume := g.freeze(g.master, g.leader)
			time.Sleep(1200 * time.Millisecond)
			resume()
		}
		finish()
	}},
	{name: "SENTINEL FAILOVER", do: func(g *sentinelGroup) { g.failOver() }},
	{name: "the new master freezes during its promotion", do: func(g *sentinelGroup) {
		finish := g.holdPromotion()
		resume := g.freeze(g.master)
		time.Sleep(slowPromotion)
		resume()
		finish()
	}},
	{name: "a slow promotion during a full sync", needsSpare: true, do: func(g *sentinelGroup) {
		g.resyncSpare()
		finish := g.holdPromotion()
		time.Sleep(slowPromotion)
		finish()
	}},
	{name: "all Sentinels are silent", keepsMaster: true, do: func(g *sentinelGroup) {
		resume := g.freeze(g.sentinels...)
		g.sleepUpTo(8 * time.Second)
		resume()
	}},
}, commonFaults(func(g *sentinelGroup) *redisGroup { return g.redisGroup }))

var clusterFaults = slices.Concat([]redisFault[*clusterGroup]{
	{name: "CLUSTER FAILOVER TAKEOVER during a full sync", needsSpare: true, do: func(g *clusterGroup) {
		g.option = []any{"TAKEOVER"}
		failOverDuringSync(g.redisGroup)
	}},
	{name: "CLUSTER FAILOVER in quick succession", do: func(g *clusterGroup) { failOverAgain(g.redisGroup, g.chooseOption) }},
	{name: "CLUSTER FAILOVER as a replica joins", do: func(g *clusterGroup) {
		g.beginFullSync(g.join)
		g.sleepUpTo(time.Second)
		g.failOver()
	}},

	{name: "a rolling restart", needsSpare: true, do: func(g *clusterGroup) { restartInTurn(g.redisGroup, func() {}) }},
	{name: "CLUSTER FAILOVER 12 s after a replica's return", do: func(g *clusterGroup) { failOverAfterReturn(g.redisGroup) }},
	{name: "CLUSTER FAILOVER during a full sync", needsSpare: true, do: func(g *clusterGroup) { failOverDuringSync(g.redisGroup) }},

	{name: "CLUSTER FAILOVER", do: func(g *clusterGroup) { g.failOver() }},
	{name: "CLUSTER FAILOVER TAKEOVER", do: func(g *clusterGroup) {
		g.option = []any{"TAKEOVER"}
		g.failOver()
	}},
}, commonFaults(func(g *clusterGroup) *redisGroup { return g.redisGroup }))

// commonFaults occur with Sentinels and in a Cluster.
func commonFaults[G any](groupOf func(G) *redisGroup) []redisFault[G] {
	on := func(do func(*redisGroup)) func(G) { return func(g G) { do(groupOf(g)) } }
	return []redisFault[G]{
		{name: "the master crashes", do: on(crashMaster)},
		{name: "the master crashes during a full sync", needsSpare: true, do: on(func(g *redisGroup) {
			g.resyncSpare()
			crashMaster(g)
		})},
		{name: "the master freezes", do: on(func(g *redisGroup) {
			g.writeWitness()
			resume := g.freeze(g.master)
			g.awaitPromotion(g.replicas()...)
			g.sleepUpTo(time.Second)
			resume()
		})},
		{name: "a replica crashes", keepsMaster: true, do: on(func(g *redisGroup) { crashFor(g, g.anyReplica(), 8*time.Second) })},
		{name: "a replica freezes", keepsMaster: true, do: on(func(g *redisGroup) {
			resume := g.freeze(g.anyReplica())
			g.sleepUpTo(8 * time.Second)
			resume()
		})},
	}
}

func crashMaster(g *redisGroup) {
	old := g.master
	g.writeWitness()
	g.timeline.add("%d crashes", old.Port())
	g.must(old.Kill())
	g.awaitPromotion(g.replicas()...)
	g.restart(old)
}

func crashFor(g *redisGroup, replica *testserver.Redis, upTo time.Duration) {
	g.crash(replica)
	g.sleepUpTo(upTo)
	g.restart(replica)
}

func failOverDuringSync(g *redisGroup) {
	g.resyncSpare()
	g.sleepUpTo(2 * time.Second)
	g.failOver()
}

// failOverAfterReturn promotes a replica that was away when the idle Lockers were last used.
func failOverAfterReturn(g *redisGroup) {
	replica := g.replicas()[0]
	g.crash(replica)
	time.Sleep(4 * time.Second)
	g.restart(replica)
	g.awaitOnline(replica)
	time.Sleep(minIdle)
	g.failOver()
}

// failOverAgain fails over two or three times, each as soon as the new master has a replica.
func failOverAgain(g *redisGroup, vary func()) {
	g.failOver()
	for range 1 + g.random.IntN(len(g.servers)-1) {
		g.await("the new master to have a replica", func() bool { return slices.ContainsFunc(g.replicas(), g.isOnline) || !g.isMaster(g.master) })
		if !g.isMaster(g.master) {
			return
		}
		g.sleepUpTo(time.Second)
		vary()
		g.failOver()
		g.writeWitness() // a Cluster can undo a forced failover that follows another, and drop the winner's writes
	}
}

// restartInTurn restarts each server as soon as the last one answers, unless it is to be promoted.
// The master fails over first, and restarts when awaitSwitch returns.
func restartInTurn(g *redisGroup, awaitSwitch func()) {
	old, first := g.master, g.replicas()[0]
	g.restart(first)
	g.awaitOnline(first)
	g.resyncSpare()
	g.failOver()
	awaitSwitch()
	g.sleepUpTo(time.Second)
	g.restart(old)
}
