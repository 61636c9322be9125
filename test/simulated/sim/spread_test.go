package sim

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
)

func TestSpreadSimulator(t *testing.T) { simulate(t, runSpread, memoryStores, spreadSeeds) }

func TestSpreadLeaseSimulator(t *testing.T) { simulate(t, runSpread, leaseStores, spreadSeeds) }

func TestSpreadSimulator_FindsPlantedFlaws(t *testing.T) {
	findFlaws(t, runSpread, memoryStores, engineSeeds, map[string]Rule{
		"a writer lets readers in":             ruleOneLeader,
		"all terms have one token":             RuleToken,
		"a lock is released when its ctx ends": ruleStopsFirst,
		"one name is always held":              ruleLed,
		"a process counts only itself":         ruleEven,
		"a join ends all terms":                ruleFewestMoves,
		"terms end after half a minute":        ruleRest,
		"a read is repeated for each name":     ruleRequests,
		"the group's lock is not freed":        RuleLeft,
	})
}

// The first process to come back has kept its locks, and none of its counts has failed.
func TestSpread_OutageOnlyDelaysRequests_MovesNothing(t *testing.T) {
	w := play(t, func(w *world, t *testing.T) {
		g := newSpreadGroup(w, t)
		defer g.stop()
		g.ttl, g.mayOverlap, g.list = 10*time.Second, true, shards(0, 12)
		for range 3 {
			g.join()
		}
		g.expectSettled("the start", evenWithin)
		g.partition(g.live[0], 6*time.Second)
		g.partition(g.live[1], g.ttl)
		g.partition(g.live[2], g.ttl)
		g.expectMoves("the outage", 2*g.ttl, g.terms.moved(), 0)
	}, leaseStores, "", 2)
	if w.broken != "" {
		t.Errorf("%s\n%s", w.broken, w.told)
	}
}

func TestSpread_OneNewProcessDies_FleetKeepsItsCapacity(t *testing.T) {
	for name, round := range map[string]func(*spreadGroup){
		"rollback": (*spreadGroup).rollbackRound,
		"scale-up": func(g *spreadGroup) {
			p := g.join()
			time.Sleep(2 * time.Minute)
			g.kill(p)
			g.expectSettled("a kill", g.expiry()+evenWithin)
			g.expectNewcomerAfterKill()
		},
	} {
		w := play(t, func(w *world, t *testing.T) {
			g := newSpreadGroup(w, t)
			defer g.stop()
			g.ttl, g.list = lock.DefaultTTL, shards(0, 60)
			g.join()
			g.expectSettled("the start", evenWithin)
			round(g)
		}, memoryStores, "", 1)
		if w.broken != "" {
			t.Errorf("%s: %s\n%s", name, w.broken, w.told)
		}
	}
}

const (
	groupName       = "shards"
	extraLockPrefix = groupName + "/members/_extra/"
	spreadRounds    = 6
	maxProcesses    = 6
)

// spreadGroup is the processes that call leader.Spread in one world.
type spreadGroup struct {
	t        *testing.T
	w        *world
	store    func(int, *partition) driver.Store
	operator lock.Locker // is not in the group

	ttl, stopWithin time.Duration
	mayOverlap      bool

	// These belong to the goroutine of runSpread.
	r       *rand.Rand
	list    []string // of the next process
	live    []*process
	started int
	exited  sync.WaitGroup

	hadDeaths    bool          // or faults that look like them, so a further death may pause admission for longer
	extraBroken  bool          // an extra lock was broken since the last recovery
	closedEarly  bool          // a Locker was closed before Spread returned, in this round
	avoidedFor   time.Duration // at most, by a process in which a name has failed
	avoidedUntil time.Time

	terms   termLog
	claimed sync.Map // the names of all locks that were asked for
}

func newSpreadGroup(w *world, t *testing.T) *spreadGroup {
	w.history.began, w.calm = time.Now(), true
	r := rand.New(rand.NewPCG(w.seed, 3000))
	g := &spreadGroup{
		t: t, w: w, r: r, store: w.stores(w),
		terms:      termLog{w: w, last: make(map[string]*term)},
		ttl:        oneOf(r, 3*time.Second, 10*time.Second, lock.DefaultTTL),
		stopWithin: oneOf(r, time.Second, 5*time.Second),
		mayOverlap: r.IntN(4) == 0,
		list:       shards(0, oneOf(r, 1, 3, 7, 12, 12, 29)),
	}
	if g.ttl == lock.DefaultTTL && r.IntN(4) == 0 { // with a short TTL, their renewals would make the test slow
		g.list = shards(0, 100)
	}
	g.operator = g.open(g.store(0, new(partition)))
	return g
}

// runSpread plays rounds, each of which begins and ends at rest. A round is either one kind of
// event, for which Spread promises a time or few moves, or a storm of faults that overlap.
func runSpread(w *world, t *testing.T) {
	g := newSpreadGroup(w, t)
	defer g.stop()
	g.note("TTL %v, StopWithin %v, MayOverlap %v", g.ttl, g.stopWithin, g.mayOverlap)
	for range 2 + g.r.IntN(3) {
		time.Sleep(g.upTo(time.Second))
		g.join()
	}
	g.expectSettled("the start", evenWithin)
	for range spreadRounds {
		if g.expectRest(); w.isBroken() {
			return
		}
		round := oneOf(g.r, g.joinRound, g.leaveRound, g.killRound, g.churnRound, g.outageRound, g.isolationRound, g.rolloutRound, g.failureRound,
			g.listRound, g.crashLoopRound, g.rollbackRound)
		oneOf(g.r, round, round, g.stormRound)()
	}
	g.expectRest()
}

func oneOf[T any](r *rand.Rand, choices ...T) T { return choices[r.IntN(len(choices))] }

func shards(first, n int) []string {
	names := make([]string, n)
	for i := range names {
		names[i] = fmt.Sprint("shard-", first+i)
	}
	return names
}

func (g *spreadGroup) upTo(d time.Duration) time.Duration { return time.Duration(g.r.Int64N(int64(d))) }

func (g *spreadGroup) note(format string, args ...any) { g.w.history.note("", format, args...) }

// expiry is how long the store keeps the locks of a dead process.
func (g *spreadGroup) expiry() time.Duration {
	if g.mayOverlap {
		return g.ttl
	}
	return g.ttl + g.stopWithin
}

func (g *spreadGroup) joinRound() {
	before := g.terms.moved()
	g.join()
	moves := len(g.list) / len(g.live)
	// While a peer waits for an extra lock's first token, the new process may take that lock.
	mayGetExtraLock := g.w.firstToken > 0 && len(g.list)%len(g.live) > 0
	if mayGetExtraLock {
		moves++
	}
	g.expectMoves("a join", evenWithin, before, moves)
}

func (g *spreadGroup) leaveRound() { g.endRound("a leave", evenWithin, 1, g.leave) }

func (g *spreadGroup) killRound() {
	// A name that expires while its process is still counted runs first, and moves again for balance.
	g.endRound("a kill", g.expiry()+evenWithin, 2, g.kill)
	g.expectNewcomerAfterKill()
}

func (g *spreadGroup) expectNewcomerAfterKill() {
	if !g.hadDeaths {
		g.join()
		g.expectSettled("a join that followed a single death", firstAdmissionPause+evenWithin)
	}
	g.expectRecovery("a kill", 0)
}

// crashLoopRound starts one process after another, each of which dies within seconds.
func (g *spreadGroup) crashLoopRound() {
	for range 2 + g.r.IntN(6) {
		g.crashAtStart(nil, 0)
		time.Sleep(g.upTo(evenWithin))
	}
	g.expectRecovery("a crash loop", g.expiry()+evenWithin)
}

// listRound gives all processes another list, at different times.
func (g *spreadGroup) listRound() {
	agreed := g.listsAgree()
	g.changeList()
	for _, p := range g.live {
		g.send(p, g.list)
		time.Sleep(g.upTo(time.Second))
	}
	if agreed {
		g.expectSettled("a change of the list", 3*evenWithin)
	} else {
		g.expectRecovery("a change of the list", evenWithin)
	}
}

func (g *spreadGroup) endRound(event string, within time.Duration, movesPerName int, end func(*process)) {
	if len(g.live) == 1 {
		g.joinRound()
	}
	p := oneOf(g.r, g.live...)
	// A peer takes back a name that it has just handed over, even above its share.
	mayReturn := g.terms.where(func(t *term) bool { return t.p == p && time.Since(t.began) < takeBackWithin })
	before, moves := g.terms.moved(), movesPerName*g.terms.share(p)+len(mayReturn)
	if !g.listsAgree() {
		moves = anyMoves
	}
	end(p)
	g.expectMoves(event, within, before, moves)
}

// churnRound lets processes join and leave before the shares are even again.
func (g *spreadGroup) churnRound() {
	for range 2 + g.r.IntN(4) {
		time.Sleep(g.upTo(3 * time.Second))
		if g.isSmall() {
			g.join()
		} else {
			g.leave(oneOf(g.r, g.live...))
		}
	}
	g.expectSettled("several joins and leaves", evenWithin)
}

// isSmall is the more likely the fewer processes there are, and certain for one.
func (g *spreadGroup) isSmall() bool { return len(g.live) <= 1+g.r.IntN(maxProcesses-1) }

// isolationRound lets the others take over from a process, which then comes back.
func (g *spreadGroup) isolationRound() {
	var (
		absent *process
		back   time.Time
	)
	g.endRound("an isolation", g.expiry()+evenWithin, 2, func(p *process) {
		d := g.expiry() + 2*evenWithin + g.tokenDelay() + g.upTo(g.ttl)
		absent, back = p, time.Now().Add(d)
		g.remove(p, "is isolated")
		oneOf(g.r, g.pause, g.partition, g.refuse)(p, d)
	})
	time.Sleep(time.Until(back))
	g.live = append(g.live, absent)
	g.expectRecovery("a return", g.expiry()+evenWithin) // its late requests may take locks
}

// failureRound lets some work fail again and again, which must not disturb the rest.
func (g *spreadGroup) failureRound() {
	const longestPause = 10 * time.Second // before Spread calls failed work again
	d := g.upTo(2 * longestPause)
	p := oneOf(g.r, g.live...)
	share, mayGiveUp := g.terms.share(p), p.mayGiveUp(d)
	g.failWork(p, d)
	others, moves := g.terms.current(), 0
	// Then p leaves the group. As after a kill, a peer may take its names early, and hand others over.
	if givesAllUp := g.terms.share(p) == 0 && mayGiveUp; givesAllUp {
		moves = share
	}
	time.Sleep(d + longestPause)
	if g.listsAgree() {
		g.expectFewEnded(others, moves)
	}
	g.expectRecovery("failures", evenWithin)
}

// outageRound cuts all processes off, once or twice. They reach the store again up to 2 s apart.
func (g *spreadGroup) outageRound() {
	const (
		apart   = 2 * time.Second
		noticed = 3 * time.Second // by every process, although it counts only once a second
	)
	before, moves, outages := g.terms.moved(), 0, 1+g.r.IntN(2)
	// An extra lock may go to another process if it expires late, from between two outages.
	if outages > 1 {
		moves = len(g.list) % len(g.live)
	}
	for range outages {
		time.Sleep(g.upTo(evenWithin))
		d, cutOff := g.upTo(2*g.expiry()), oneOf(g.r, g.refuse, g.partition)
		for _, p := range g.live {
			cutOff(p, d+g.upTo(apart))
		}
		if d < noticed && d+apart > g.ttl/2 { // a peer whose locks expire meanwhile seems dead
			moves = anyMoves
		}
		time.Sleep(d + apart)
	}
	if moves == anyMoves {
		g.expectRecovery("a short outage", g.expiry()+evenWithin)
		return
	}
	g.expectMoves(fmt.Sprint("outage ", outages), g.expiry()+evenWithin, before, moves)
}

// rolloutRound replaces each process by one with another list.
func (g *spreadGroup) rolloutRound() {
	g.changeList()
	for _, old := range slices.Clone(g.live) {
		g.join()
		g.expectSettled("a join in a rollout", evenWithin)
		time.Sleep(g.upTo(g.ttl))
		g.leave(old)
		g.expectSettled("a leave in a rollout", evenWithin)
	}
}

// rollbackRound deploys at least five processes, kills the newest, and replaces them all again. The dead one
// and the first to leave may both be missing for a moment.
func (g *spreadGroup) rollbackRound() {
	const processes, mayBeMissing = 5, 2
	g.replaceAll()
	g.expectSettled("a deploy", evenWithin)
	for len(g.live) < processes {
		g.joinRound()
	}
	g.terms.limitLoad(len(g.list)/(len(g.live)-mayBeMissing) + 1)
	g.kill(g.live[len(g.live)-1]) // the rollback ends its pause, so hadDeaths stays as it is
	g.expectSettled("a kill after a deploy", g.expiry()+evenWithin)
	g.join()
	g.replaceAll()
	g.expectSettled("a rollback", evenWithin)
	g.terms.limitLoad(0)
}

// replaceAll is a rollout with a surge of one that begins with the newest, as on Kubernetes.
func (g *spreadGroup) replaceAll() {
	for _, old := range slices.Backward(slices.Clone(g.live)) {
		g.join()
		time.Sleep(evenWithin + g.tokenDelay())
		g.leave(old)
	}
}

func (g *spreadGroup) changeList() {
	g.list = shards(oneOf(g.r, 0, 0, 1, len(g.list)/2), max(1, len(g.list)-4+g.r.IntN(9)))
}

// stop ends all processes, and looks at the store before their Lockers close.
func (g *spreadGroup) stop() {
	for len(g.live) > 0 {
		g.leave(g.live[0])
	}
	time.Sleep(closeDelay - time.Second)
	g.expectNothingLeft()
	g.exited.Wait()
	_ = g.operator.Close()  // it holds nothing
	time.Sleep(time.Minute) // a goroutine that is left after this fails the test
}
