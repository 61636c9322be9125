package sim

import (
	"slices"
	"strings"
	"time"

	"github.com/interlock-go/lock"
)

// spreadFault happens to p or to the whole group, and is over after d.
type spreadFault func(p *process, d time.Duration)

// longestCall is how long a call that began under a fault may last: see wire.Do.
const longestCall = 15 * time.Second

// idleSearch is how often a process that has its share looks for free names.
const idleSearch = 30 * time.Second

// stormRound has only some kinds of faults, so that a few kinds do not hide the others.
func (g *spreadGroup) stormRound() {
	kinds := []spreadFault{
		g.joinOrLeave, g.restart, g.replaceList, g.updateList, g.crashAtStart, g.closeLocker, g.pause, g.partition, g.refuse,
		g.pauseServer, g.breakLock, g.failWork, g.slowWork,
	}
	g.r.Shuffle(len(kinds), func(i, j int) { kinds[i], kinds[j] = kinds[j], kinds[i] })
	kinds = kinds[:2+g.r.IntN(4)]
	every, end := oneOf(g.r, time.Second, 4*time.Second, g.ttl), time.Now()
	g.setLossy(g.r.IntN(2) == 0)
	for range 2 + g.r.IntN(8) {
		d := g.upTo(oneOf(g.r, 2*time.Second, g.expiry(), 2*g.expiry()))
		oneOf(g.r, kinds...)(oneOf(g.r, g.live...), d)
		end = later(end, time.Now().Add(d))
		time.Sleep(g.upTo(every))
	}
	time.Sleep(time.Until(end))
	g.setLossy(false)
	within := longestCall + g.expiry() + evenWithin
	// Close may leave a lock to expire, and the process that is below its share may not list that name.
	if g.closedEarly && !g.listsAgree() {
		within += idleSearch
	}
	g.closedEarly = false
	g.expectRecovery("the faults", within)
}

func (g *spreadGroup) setLossy(lossy bool) {
	g.note("messages are lost, late and repeated: %v", lossy)
	g.w.mu.Lock()
	defer g.w.mu.Unlock()
	g.w.calm = !lossy
}

func (g *spreadGroup) leave(p *process) {
	g.remove(p, "leaves")
	p.cancel()
}

func (g *spreadGroup) kill(p *process) {
	g.remove(p, "is killed")
	p.dead.Store(true)
	p.cancel()
}

func (g *spreadGroup) remove(p *process, how string) {
	g.note("%s %s", p.name, how)
	g.live = slices.DeleteFunc(g.live, func(other *process) bool { return other == p })
}

func (g *spreadGroup) joinOrLeave(p *process, _ time.Duration) {
	if g.isSmall() {
		g.join()
	} else {
		oneOf(g.r, g.leave, g.kill)(p)
	}
}

func (g *spreadGroup) restart(p *process, _ time.Duration) {
	oneOf(g.r, g.leave, g.kill)(p)
	g.join()
}

func (g *spreadGroup) replaceList(p *process, d time.Duration) {
	g.changeList()
	g.restart(p, d)
}

func (g *spreadGroup) updateList(p *process, _ time.Duration) {
	g.changeList()
	g.send(p, oneOf(g.r, g.list, g.list, nil))
}

func (g *spreadGroup) send(p *process, names []string) {
	g.note("%s gets %s", p.name, describeList(names))
	p.list = names
	select {
	case p.lists <- names:
	case <-time.After(time.Second):
		g.w.broke(RuleTrue, "", "%s does not receive its list", p.name)
	}
}

func (g *spreadGroup) crashAtStart(*process, time.Duration) {
	p := g.join()
	time.Sleep(g.upTo(evenWithin))
	g.kill(p)
}

func (g *spreadGroup) closeLocker(p *process, _ time.Duration) {
	g.remove(p, "closes its Locker")
	p.closed.Store(true)
	g.closedEarly = true
	g.exited.Go(func() { _ = p.locker.Close() }) // it fails under other faults
	g.join()
}

func (g *spreadGroup) pause(p *process, d time.Duration) {
	g.note("%s is paused for %v", p.name, d)
	p.paused.begin(g.w, d)
}

func (g *spreadGroup) partition(p *process, d time.Duration) {
	g.note("%s is cut off for %v", p.name, d)
	p.cut.begin(g.w, d)
}

func (g *spreadGroup) refuse(p *process, d time.Duration) {
	g.note("the requests of %s fail for %v", p.name, d)
	p.refused.begin(d)
}

func (g *spreadGroup) pauseServer(_ *process, d time.Duration) { g.w.pauseServer(d) }

// breakLock breaks a name, or one of the group's own locks.
func (g *spreadGroup) breakLock(*process, time.Duration) {
	name := oneOf(g.r, g.claimedNames()...)
	if holders, _ := lock.Inspect(g.t.Context(), g.operator, name); len(holders) > 0 {
		g.note("%s of %s is broken: %v", name, holders[0].Owner, lock.Break(g.t.Context(), g.operator, holders[0]))
		g.extraBroken = g.extraBroken || strings.HasPrefix(name, extraLockPrefix)
	}
}

// mayGiveUp reports whether failures for d can make p offer a name to its peers. Shorter ones may
// continue a series of failures, until the work has been called again and has run well.
func (p *process) mayGiveUp(d time.Duration) bool {
	return d > giveUpAfter || time.Since(p.failsUntil) < failuresEndWithin
}

func (g *spreadGroup) failWork(p *process, d time.Duration) {
	g.note("some work of %s fails for %v", p.name, d)
	p.failing.begin(d)
	if p.mayGiveUp(d) {
		g.avoidedFor = min(max(2*g.avoidedFor, time.Minute), longestAdmissionPause)
		g.avoidedUntil = later(g.avoidedUntil, time.Now().Add(d+g.avoidedFor))
	}
	p.failsUntil = later(p.failsUntil, time.Now().Add(d))
	for _, t := range g.terms.current() {
		if t.p == p && g.w.upTo(2) == 0 {
			t.fail()
		}
	}
}

func (g *spreadGroup) slowWork(_ *process, d time.Duration) {
	g.note("work is slow to stop for %v", d)
	for _, p := range g.live {
		p.slow.begin(d)
	}
}
