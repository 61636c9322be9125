//go:build linux

package operations

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

// The schedules of this file have faults that need not stop a lock, so calls with a request's deadline
// must succeed.

const requestDeadline = time.Second

// playReplicaRestarts restarts the replicas under Sentinels in turn, after a clean stop or a crash.
func playReplicaRestarts(t *testing.T, _ uint64, random *rand.Rand) scheduleResult {
	g := startSentinelGroup(t, random, 1+random.IntN(2))
	g.awaitHealthy()
	w, stalls := newWorkload(g.redisGroup, requestDeadline), watchStalls(t)
	w.addBusy(busyCaller, g.open(busyCaller))
	w.addIdle()
	w.addNew()
	w.addReleases()
	for i := range 4 {
		time.Sleep(2 * time.Second)
		replica := g.replicas()[i%len(g.replicas())]
		g.do(g.master, "config", "set", "repl-diskless-sync-delay", random.IntN(4))
		if random.IntN(3) == 0 {
			g.restart(replica)
		} else {
			crashFor(g.redisGroup, replica, 6*time.Second)
		}
		g.awaitOnline(replica)
	}
	return g.judgeDeadlines("replicas restart", w, stalls, func(lockCall) bool { return true })
}

// playOtherShards stops a replica of one shard, while callers use all shards through one Locker.
func playOtherShards(t *testing.T, _ uint64, random *rand.Rand) scheduleResult {
	g := startClusterGroup(t, random, 1)
	g.awaitHealthy()
	w, stalls := newWorkload(g.redisGroup, requestDeadline), watchStalls(t)
	shared := g.open(busyCaller)
	w.addArrivals(busyInterval/2, 1, func(time.Duration) { w.keep(busyCaller, shared) })
	w.addNew()
	w.addReleases()
	for range 2 {
		time.Sleep(2 * time.Second)
		replica := g.anyReplica()
		g.crash(replica)
		time.Sleep(4 * time.Second)
		g.sleepUpTo(2 * time.Second)
		g.restart(replica)
		g.awaitHealthy()
	}
	return g.judgeDeadlines("a replica of another shard stops", w, stalls, func(c lockCall) bool { return c.name == "Open" || !g.owns(c.name) })
}

// playFailedLogin has new Lockers start beside a replica that runs, but cannot log in at its master.
func playFailedLogin(t *testing.T, _ uint64, random *rand.Rand) scheduleResult {
	g := startSentinelGroup(t, random, 1+random.IntN(2))
	g.awaitHealthy()
	replica := g.anyReplica()
	g.do(replica, "config", "set", "masteruser", "unknown", "masterauth", "wrong")
	g.do(replica, "config", "rewrite")
	g.do(replica, "client", "kill", "type", "master")
	g.awaitLinkDown(replica)
	w, stalls := newWorkload(g.redisGroup, requestDeadline), watchStalls(t)
	w.addNew()
	w.addReleases()
	time.Sleep(5 * time.Second)
	g.restart(replica) // it then reports that it has never had a link
	time.Sleep(5 * time.Second)
	return g.judgeDeadlines("a replica cannot log in", w, stalls, func(lockCall) bool { return true })
}

// judgeDeadlines is judge, and also fails the test for each failed call that mustSucceed selects,
// unless the machine stalled for half of its deadline. The result counts only the selected calls.
func (g *redisGroup) judgeDeadlines(fault string, w *workload, stalls *stallMeter, mustSucceed func(lockCall) bool) scheduleResult {
	w.resting.Store(true)
	time.Sleep(requestDeadline)
	calls := w.collect()
	calls.all = slices.DeleteFunc(calls.all, func(c lockCall) bool { return !mustSucceed(c) })
	g.failFor(fault, "calls failed", slices.DeleteFunc(calls.failed(), func(c lockCall) bool {
		return stalls.longestBetween(c.began, c.ended) >= requestDeadline/2
	}))
	return g.judge(fault, calls)
}
