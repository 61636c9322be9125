package acceptance

import (
	"flag"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/leader"
)

const (
	spreadProcesses = 5
	spreadTTL       = 12 * time.Second // the least on a stock ZooKeeper
	// spreadExpiry is longer than a store keeps a lock: the TTL, the grace period and rounding.
	spreadExpiry = spreadTTL + 8*time.Second
	fewNames     = 12
)

var (
	spreadSizes     = flag.String("names", strconv.Itoa(fewNames), "the numbers of names in TestSpread, with commas between them")
	manyNamesStores = []string{"redis", "redlock", "etcd", "zookeeper", "postgres", "postgres+table"}
)

// TestSpread takes the processes of a leader.Spread through each kind of event. Terms of a name
// must not overlap, its tokens must grow, and shares must become even. Times and costs are only
// measured, so it does not run beside other tests.
func TestSpread(t *testing.T) {
	for size := range strings.SplitSeq(*spreadSizes, ",") {
		n, err := strconv.Atoi(size)
		if err != nil || n < spreadProcesses {
			t.Fatalf("-names needs numbers from %d on, not %q", spreadProcesses, size)
		}
		t.Run(size, func(t *testing.T) {
			for _, store := range slices.Sorted(maps.Keys(stores)) {
				if n > fewNames && !slices.Contains(manyNamesStores, store) {
					continue
				}
				t.Run(store, func(t *testing.T) {
					g := newSpreadGroup(t, store, shardNames(0, n))
					t.Parallel() // only now, so that no server starts during a measurement
					cells := g.play()
					if !t.Failed() {
						publish(t, "spread", []string{store, size}, 2, cells...)
					}
				})
			}
		})
	}
}

func shardNames(first, n int) (names []string) {
	for i := range n {
		names = append(names, fmt.Sprint("shard-", first+i))
	}
	return names
}

// play returns the cells of the group's row in docs/internals/growth.md.
func (g *spreadGroup) play() []string {
	defer func() {
		if g.t.Failed() {
			g.t.Logf("shares: %v", g.shares())
		}
	}()
	start := g.after("a staggered start", func() {
		g.add()
		for range spreadProcesses - 1 {
			time.Sleep(time.Second)
			g.add()
		}
	})
	var left spreadMember
	leave := g.after("a leave", func() { left = g.remove(syscall.SIGTERM) })
	left.exits(0)
	join := g.after("a join", g.add)

	pause, short, long, requests := "–", "–", "–", "–"
	if g.store.Name == "file" {
		g.pauseWithoutExpiry()
	} else {
		short = strconv.Itoa(g.shortOutage())
		requests = fmt.Sprintf("%.1f", g.requestsAtRest())
	}
	memory := fmt.Sprintf("%.1f", g.memoryAtRest())
	if g.store.Name != "file" {
		pause, long = g.pause().String(), g.longOutage().String()
	}
	g.inspectAndBreak(g.names[0])
	rollout := g.rollout()
	kill := g.after("a kill", func() { g.remove(syscall.SIGKILL) })

	for _, m := range g.live {
		m.signal(syscall.SIGTERM)
	}
	for _, m := range g.live {
		m.exits(0)
	}
	g.await("all work to end", func() bool { return len(g.judge.running) == 0 })
	g.t.Logf("a process at rest: %s requests a second, %s MiB", requests, memory)
	return []string{start.String(), join.String(), leave.String(), kill.String(), pause, long, rollout.String(), short, requests, memory}
}

// requestsAtRest returns those of one process in a second.
func (g *spreadGroup) requestsAtRest() float64 {
	time.Sleep(spreadTTL) // the search after the last event
	before, began := g.requests(), time.Now()
	time.Sleep(spreadTTL)
	return float64(g.requests()-before) / time.Since(began).Seconds() / spreadProcesses
}

// memoryAtRest returns the average of the processes.
func (g *spreadGroup) memoryAtRest() (mebibytes float64) {
	for _, m := range g.live {
		_, report, _ := strings.Cut(m.signal(syscall.SIGUSR1).prints(memoryReport).output(), memoryReport)
		var used float64
		_, err := fmt.Sscan(report, &used)
		must(g.t, err)
		mebibytes += used / spreadProcesses
	}
	return mebibytes
}

// pause stops a process until the others have its names.
func (g *spreadGroup) pause() rebalance {
	var paused spreadMember
	r := g.after("a pause", func() { paused = g.remove(syscall.SIGSTOP) })
	g.after("the end of the pause", func() {
		g.note(processResumed, paused)
		paused.signal(syscall.SIGCONT)
		g.live = append(g.live, paused)
	})
	g.await("the paused work to end", func() bool { return len(g.judge.replaced) == 0 })
	return r
}

// pauseWithoutExpiry does not tell the judge, so nobody may take a name of the paused process.
func (g *spreadGroup) pauseWithoutExpiry() {
	paused := g.live[0].signal(syscall.SIGSTOP)
	time.Sleep(spreadExpiry)
	g.after("the end of the pause", func() { paused.signal(syscall.SIGCONT) })
}

// shortOutage refuses connections, or stalls them where locks would end with them.
func (g *spreadGroup) shortOutage() (losses int) {
	mode := faultproxy.Refuse
	if g.store.RestartEndsLocks {
		mode = faultproxy.HoldRequests
	}
	before := g.judge.losses
	g.setNetwork(mode)
	time.Sleep(2 * time.Second)
	g.setNetwork(faultproxy.Pass)
	time.Sleep(spreadTTL) // a loss can come so late
	g.after("a short outage", func() {})
	return g.judge.losses - before
}

func (g *spreadGroup) longOutage() rebalance {
	g.setNetwork(faultproxy.Blackhole)
	time.Sleep(spreadExpiry)
	g.await("all work to end in the outage", func() bool { return len(g.judge.running) == 0 })
	return g.after("a long outage", func() { g.setNetwork(faultproxy.Pass) })
}

// inspectAndBreak treats a name as an ordinary lock.
func (g *spreadGroup) inspectAndBreak(name string) {
	refusal := map[string]string{"postgres": "which would all be lost", "mysql": "cannot revoke a single lock"}[g.store.Name]
	labelled := refusal == "" || len(g.names) <= 64
	locker := open(g.t, g.url)
	var term termEvent
	g.await("leader.Of to show the leader of "+name, func() bool {
		term = g.judge.last[name]
		e, err := leader.Of(bounded(g.t), locker, name)
		must(g.t, err)
		return e != nil && (e.Owner == term.process || !labelled)
	})
	status := g.interlock("status", name).exits(0).prints("held")
	if labelled {
		status.prints(term.process)
	}
	if refusal != "" {
		g.interlock("break", "--yes", name).exits(exitUsage).prints(refusal)
		return
	}
	g.interlock("break", "--yes", name).exits(0)
	g.await("a new term of "+name, func() bool { return g.judge.last[name].token > term.token })
}

// rollout replaces one process after another with one whose list drops some names and adds others.
// The time is that after the last replacement.
func (g *spreadGroup) rollout() rebalance {
	g.names = shardNames(max(2, len(g.names)/50), len(g.names)+1)
	all := rebalance{least: len(g.names)}
	for i := range spreadProcesses {
		r := g.after(fmt.Sprint("replacement ", i+1), func() {
			g.remove(syscall.SIGTERM).exits(0)
			g.add()
		})
		all.took, all.moves = r.took, all.moves+r.moves
	}
	return all
}
