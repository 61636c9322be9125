package sim

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/interlock-go/lock"
)

// The rules of leader.Spread, beside RuleToken, RuleTrue and RuleLeft.
const (
	ruleOneLeader   Rule = "two calls never work on one name"
	ruleStopsFirst  Rule = "work has stopped before its name is released, and before Spread returns"
	ruleLed         Rule = "every name that a live process lists has a leader"
	ruleEven        Rule = "shares differ by at most one if the lists agree"
	ruleLoad        Rule = "a rollout does not pile names on one process"
	ruleFewestMoves Rule = "as few names move as possible"
	ruleRest        Rule = "no term ends at rest, or because another has failed"
	ruleRequests    Rule = "at rest, a process's requests depend only on its own names"
)

const (
	evenWithin            = 5 * time.Second
	giveUpAfter           = 5 * time.Second         // of failures, before a name moves
	failuresEndWithin     = 250 * time.Second       // Spread's longest pause, and twice its longest failure
	takeBackWithin        = 4100 * time.Millisecond // of a hand-over, with 100 names
	firstAdmissionPause   = 30 * time.Second        // after a single death
	longestAdmissionPause = 10 * time.Minute
	anyMoves              = math.MaxInt
)

// term is one call of the work.
type term struct {
	p     *process
	name  string
	token lock.Token
	began time.Time
	h     *lock.Handle
	ctx   context.Context
	fail  context.CancelFunc
}

// termLog checks the rules that hold under any fault.
type termLog struct {
	w *world

	mu      sync.Mutex
	running []*term
	last    map[string]*term
	moves   int // terms, but for those in which a process got a name back after a loss
	maxLoad int // of one process; 0 for any
}

func (l *termLog) begin(t *term) {
	if t.p.dead.Load() {
		return
	}
	l.w.history.note(t.name, "%s leads %s, token %d", t.p.name, t.name, t.token)
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, o := range l.running {
		excused := o.p.dead.Load() || o.p.g.mayOverlap && o.p != t.p && o.isLost()
		if o.name == t.name && !excused {
			l.w.broke(ruleOneLeader, t.name, "%s has %v, and %s has %v", t.p.name, t.h, o.p.name, o.h)
		}
	}
	last := l.last[t.name]
	if last != nil && t.token <= last.token {
		l.w.broke(RuleToken, t.name, "%s has token %d of %s after %d", t.p.name, t.token, t.name, last.token)
	}
	if last == nil || last.p != t.p || !last.isLost() {
		l.moves++
	}
	l.running, l.last[t.name] = append(l.running, t), t
	if l.maxLoad > 0 {
		l.checkLoadLocked(t.p)
	}
}

func (l *termLog) checkLoadLocked(p *process) {
	load := 0
	for _, t := range l.running {
		if t.p == p {
			load++
		}
	}
	if load > l.maxLoad {
		l.w.broke(ruleLoad, "", "%s runs %d names, and %d would do", p.name, load, l.maxLoad)
	}
}

func (l *termLog) limitLoad(names int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.maxLoad = names
}

func (t *term) isLost() bool { return errors.Is(t.h.Err(), lock.ErrLost) }

func (l *termLog) end(t *term) {
	l.w.history.note(t.name, "%s stops, with %v", t.p.name, t.h)
	if errors.Is(t.h.Err(), lock.ErrReleased) {
		l.w.broke(ruleStopsFirst, t.name, "%s has released %s", t.p.name, t.name)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.running = slices.DeleteFunc(l.running, func(o *term) bool { return o == t })
}

func (l *termLog) expectEnded(p *process) {
	for _, t := range l.where(func(t *term) bool { return t.p == p }) {
		l.w.broke(ruleStopsFirst, t.name, "Spread of %s has returned, and it works on %s", p.name, t.name)
	}
}

func (l *termLog) where(matches func(*term) bool) []*term {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(l.running), func(t *term) bool { return !matches(t) })
}

// current returns the terms that were not asked to stop.
func (l *termLog) current() []*term { return l.where(func(t *term) bool { return t.ctx.Err() == nil }) }

func (l *termLog) share(p *process) int {
	return len(l.where(func(t *term) bool { return t.p == p && t.ctx.Err() == nil }))
}

func (l *termLog) moved() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.moves
}

func (g *spreadGroup) listsAgree() bool {
	return !slices.ContainsFunc(g.live, func(p *process) bool { return !slices.Equal(p.list, g.live[0].list) })
}

// tokenDelay is how much longer a search takes on a bucket, where each batch with a new name waits
// for its first token.
func (g *spreadGroup) tokenDelay() time.Duration {
	const batches = 20
	return batches * g.w.firstToken
}

func (g *spreadGroup) shares() (shares []int) {
	for _, p := range g.live {
		shares = append(shares, g.terms.share(p))
	}
	return shares
}

func (g *spreadGroup) isEven() bool {
	shares := g.shares()
	return !g.listsAgree() || slices.Max(shares)-slices.Min(shares) <= 1
}

// expectLeaders checks that every listed name runs, now or after a hand-over that is under way.
func (g *spreadGroup) expectLeaders(state string, handOver time.Duration) {
	var missing []string
	for _, p := range g.live {
		missing = append(missing, p.list...)
	}
	for end := time.Now().Add(handOver); ; time.Sleep(time.Second / 4) {
		for _, t := range g.terms.current() {
			missing = slices.DeleteFunc(missing, func(name string) bool { return name == t.name })
		}
		if len(missing) == 0 {
			return
		}
		if !time.Now().Before(end) {
			g.w.broke(ruleLed, missing[0], "%s, without %s", state, missing[0])
			return
		}
	}
}

// expectSettled waits for the given time, and then checks leaders and shares.
func (g *spreadGroup) expectSettled(event string, within time.Duration) {
	within += g.tokenDelay()
	time.Sleep(within)
	state := fmt.Sprintf("%v after %s, the shares are %v", within, event, g.shares())
	g.note("%s", state)
	if g.listsAgree() {
		g.expectLeaders(state, 0)
	} else { // a name may be offered to a process that does not list it, and again if that asks anew
		g.expectLeaders(state, 2*evenWithin+g.tokenDelay())
	}
	if !g.isEven() {
		g.w.broke(ruleEven, "", "%s", state)
	}
}

// expectRecovery is expectSettled after deaths or failures, which may put off even shares.
func (g *spreadGroup) expectRecovery(event string, within time.Duration) {
	g.hadDeaths = true
	time.Sleep(within + g.tokenDelay())
	g.expectLeaders(fmt.Sprint(within, " after ", event), evenWithin)
	time.Sleep(time.Until(g.avoidedUntil))
	mayMove := func() bool { return g.isPaused() || !g.isEven() || g.extraBroken && g.isExtraLockFree() }
	for end := time.Now().Add(longestAdmissionPause); mayMove() && time.Now().Before(end) && !g.w.isBroken(); {
		time.Sleep(evenWithin)
	}
	g.extraBroken = false
	g.expectSettled("the pause that followed "+event, 2*evenWithin)
}

func (g *spreadGroup) isPaused() bool {
	holders, err := lock.Inspect(g.t.Context(), g.operator, groupName+"/members/_paused")
	return err != nil || len(holders) > 0
}

// isExtraLockFree reports whether a process can still raise its share, which would move a name.
// Nothing signals that an extra lock was broken, and at rest a process tries one every 30 s.
func (g *spreadGroup) isExtraLockFree() bool {
	if !g.listsAgree() {
		return false
	}
	for i := range len(g.live[0].list) % len(g.live) {
		if holders, err := lock.Inspect(g.t.Context(), g.operator, fmt.Sprint(extraLockPrefix, i)); err != nil || len(holders) == 0 {
			return true
		}
	}
	return false
}

// expectMoves is expectSettled with a limit on the moves since the count before, if the lists agree.
func (g *spreadGroup) expectMoves(event string, within time.Duration, before, most int) {
	g.expectSettled(event, within)
	if moves := g.terms.moved() - before; moves > most && g.listsAgree() {
		g.w.broke(ruleFewestMoves, "", "%s moved %d names, and %d would do", event, moves, most)
	}
}

// expectRest at times waits until the search that follows a change is over, and counts requests.
func (g *spreadGroup) expectRest() {
	before := g.terms.current()
	time.Sleep(g.upTo(5 * time.Second))
	if g.r.IntN(3) == 0 && g.listsAgree() {
		time.Sleep(g.ttl/2 + 2*evenWithin)
		g.expectFewRequests()
	}
	if g.listsAgree() { // otherwise a process may still ask for names
		g.expectFewEnded(before, 0) // every name has a term, so none can begin unless one ends
	}
}

func (g *spreadGroup) expectFewEnded(terms []*term, most int) {
	ended := slices.DeleteFunc(slices.Clone(terms), func(t *term) bool { return t.ctx.Err() == nil })
	if len(ended) > most {
		t := ended[0]
		g.w.broke(ruleRest, t.name, "%s has %v", t.p.name, t.h)
	}
}

func (g *spreadGroup) expectFewRequests() {
	const (
		seconds    = 20
		groupLocks = 3
		perSecond  = 3 // two reads, and at times a batch of names
	)
	for _, p := range g.live {
		p.requests.Store(0)
	}
	time.Sleep(seconds * time.Second)
	renewals := 1 + int(seconds*time.Second/(g.ttl/6))
	for _, p := range g.live {
		most := seconds*perSecond + renewals*(g.terms.share(p)+groupLocks)
		if n := int(p.requests.Load()); n > most {
			g.w.broke(ruleRequests, "", "%s made %d in %d s, and %d would do", p.name, n, seconds, most)
		}
	}
}

func (g *spreadGroup) claimedNames() []string {
	var names []string
	for name := range g.claimed.Range {
		names = append(names, name.(string))
	}
	slices.Sort(names)
	return names
}

func (g *spreadGroup) expectNothingLeft() {
	for _, name := range g.claimedNames() {
		if left, err := lock.Inspect(g.t.Context(), g.operator, name); err != nil || len(left) > 0 {
			g.w.broke(RuleLeft, name, "the store has %+v: %v", left, err)
		}
	}
}
