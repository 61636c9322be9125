package sim

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/harness/torture"
	"github.com/interlock-go/lock/internal/storekit/slot"
)

// Rule is what must hold in every world.
type Rule string

// The rules. A fault that no promise covers exempts those whom it hits.
const (
	RuleOne   Rule = "never more holders in trust of one lock than each of them allows, nor two in one slot"
	RuleBack  Rule = "each call is back within 100 ms of the end of its ctx"
	RuleReach Rule = "a free lock reaches a live waiter within 2 s"
	RuleLeft  Rule = "what is over leaves nothing at the servers"
	RuleToken Rule = "tokens grow"
	RuleHeld  Rule = "ErrHeld only if somebody held it"
	RuleTrue  Rule = "no error without a reason"
	RuleLast  Rule = "a caller who leaves is not told of an outage that there is not"
	RuleClose Rule = "Close ends each call within 100 ms"
	RuleFull  Rule = "a lock has its full TTL when Acquire returns"
	RuleKeep  Rule = "no lock is lost without a fault"
)

const (
	backBound  = 100 * time.Millisecond
	closeBound = 5*time.Second + backBound
	reachBound = 2 * time.Second // counted from the end of the last fault on the way
	leaveBound = 250 * time.Millisecond
	staleBound = 5 * time.Second // how much longer it may take while connections are silent for ever
	leftBound  = 3 * time.Second // the same: what was not answered is tried again after 2 s at most

	callBound = 6250 * time.Millisecond // the longest timeout of a call to the store
)

// Has implements [torture.Holder].
func (a *call) Has() (others, number int) { return a.others, a.h.Slot() }

// begins notes that an acquisition is sent.
func (w *World) begins(a *call) {
	w.mu.Lock()
	w.calls = append(w.calls, a)
	w.mu.Unlock()
	what, patience := "tries", "for ever"
	if a.wait {
		what = "waits"
	}
	if !a.ends.IsZero() {
		patience = "for " + a.ends.Sub(a.began).Round(time.Millisecond).String()
	}
	w.history.note(a.name, "%s %s %s, TTL %v", a.label, what, patience, a.ttl)
}

// back checks when a call was back. ends are the moments at which it had to, if
// it had begun by then and was not stopped: the zero ones are never.
func (w *World) back(a *call, what string, began time.Time, ends ...time.Time) {
	now := time.Now()
	var end time.Time
	for _, e := range ends {
		if !e.IsZero() && (end.IsZero() || e.Before(end)) {
			end = e
		}
	}
	if !end.IsZero() && now.Sub(later(later(end, began), a.c.stoppedUntil())) > backBound && !a.c.isDead() {
		w.fail(RuleBack, a.name, "%s of %s was back %v after the end of its ctx", what, a.label, now.Sub(end))
	}
	if _, closing := a.c.ends(); !closing.IsZero() && what == "Acquire" && now.Sub(later(later(closing, began), a.c.stoppedUntil())) > backBound && !a.c.isDead() {
		w.fail(RuleClose, a.name, "%s of %s was back %v after Close began", what, a.label, now.Sub(closing))
	}
}

// granted checks a new holder against all others.
func (w *World) granted(a *call, h *lock.Handle) {
	token, _ := h.Token()
	w.history.note(a.name, "%s HAS THE LOCK, token %d", a.label, token)
	w.mu.Lock()
	a.phase, a.h, a.got = holding, h, time.Now()
	w.grants++
	all := []*call{a}
	for _, o := range w.calls {
		if o != a && o.name == a.name && o.phase == holding && !o.exempt && !o.c.isDead() && o.h.Err() == nil && h.Err() == nil {
			all = append(all, o)
		}
	}
	last := w.tokens[a.name]
	w.tokens[a.name] = max(last, token)
	w.mu.Unlock()
	if a.c.isDead() {
		return
	}
	if w.redlock && !slices.ContainsFunc(all, func(o *call) bool { return o.others == 0 }) {
		all = slices.DeleteFunc(all, func(o *call) bool { return o.others == driver.Any }) // readers use no numbered slot
	}
	if why := torture.Together(all); why != "" {
		w.fail(RuleOne, a.name, "%s has it, and so have %d others, of whom one is %s: %s", a.label, len(all)-1, all[1].label, why)
	}
	// Without a fault, only the request's round trips and the safety margin are missing.
	if left := time.Until(h.Deadline()); a.maxHold == 0 && h.Err() == nil && left < a.ttl*7/8-10*w.latency && time.Since(w.calm(a.c, len(w.servers))) > staleBound {
		w.fail(RuleFull, a.name, "%s has %v of its TTL of %v", a.label, left, a.ttl)
	}
	if w.counts && a.others == 0 && token <= last && h.Err() == nil && !(w.ahead.Load() && w.wiped.Load()) {
		w.fail(RuleToken, a.name, "%s has the token %d after %d", a.label, token, last)
	}
}

// extends notes the times to live that the servers may have.
func (w *World) extends(a *call, ttl time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	a.ttl, a.least = max(a.ttl, ttl), min(a.least, ttl)
}

// ended notes the end of a hold, and how: nil is a release.
func (w *World) ended(a *call, cause error) {
	now := time.Now()
	w.mu.Lock()
	a.phase, a.left = over, now
	a.stays = a.got.Add(a.minHold)
	var lost *lock.LostError
	byItself := errors.As(cause, &lost) && lost.Cause != lock.CauseTaken
	if byItself {
		a.stays = later(a.stays, now.Add(a.ttl*7/6)) // work may still run under it
	}
	ttl, exempt := a.ttl, a.exempt
	w.mu.Unlock()
	if cause != nil {
		w.history.note(a.name, "%s: %v", a.label, cause)
	}
	if lost == nil || lost.Cause == lock.CauseMaxHold || lost.Cause == lock.CauseExpired && !a.renews || exempt || a.c.isDead() || a.least < 12*w.latency { // the last: four round trips
		return
	}
	if quiet := now.Sub(w.calm(a.c, len(w.servers))); quiet > ttl+reachBound {
		w.fail(RuleKeep, a.name, "%s lost it, and nothing was wrong for %v: %v", a.label, quiet.Round(time.Millisecond), cause)
	}
}

// refused checks the truth of an error.
func (w *World) refused(a *call, err error) {
	now := time.Now()
	w.history.note(a.name, "%s has nothing: %v", a.label, err)
	w.mu.Lock()
	a.phase, a.left = over, now
	w.mu.Unlock()
	if a.c.isDead() {
		return
	}
	left := errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded)
	var held *lock.HeldError
	switch {
	case errors.As(err, &held):
		if why := w.untrue(a, held); why != "" {
			w.fail(RuleHeld, a.name, "%s was told %q, but %s", a.label, held, why)
		}
	case errors.Is(err, lock.ErrClosed):
		if a.c.isOpen() {
			w.fail(RuleTrue, a.name, "%s: %v", a.label, err)
		}
	case strings.Contains(err.Error(), "split vote") && (now.Sub(a.began) < reachBound || w.mayStaySplit(a)):
	case w.redlock && !a.wait && left && w.mayStaySplit(a): // it left while Redlock tried to resolve the split
	case errors.Is(err, lock.ErrUnavailable):
		// A caller who left soon has given the servers no time to answer: his request waits
		// until the one before it has given up on a server that is away.
		quiet := now.Sub(w.calmMajority(a.c))
		rule := RuleTrue
		if left {
			rule = RuleLast
		}
		if quiet > now.Sub(a.began)+reachBound && now.Sub(a.began) > 10*w.latency+leaveBound {
			w.fail(rule, a.name, "%s was told %q, and nothing was wrong for %v", a.label, err, quiet.Round(time.Millisecond))
		}
	case !left:
		w.fail(RuleTrue, a.name, "%s: %v", a.label, err)
	}
}

// mayStaySplit reports whether a's lock may have been divided among others for all of its call,
// because a fault has kept their entries at the servers.
func (w *World) mayStaySplit(a *call) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.ContainsFunc(w.calls, func(o *call) bool {
		return o.name == a.name && w.troubled(o).Add(o.ttl+staleBound).After(a.began)
	})
}

// untrue says what is wrong about "held by o": o had surely left before a asked.
func (w *World) untrue(a *call, held *lock.HeldError) string {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, o := range w.calls {
		if o == a || o.name != a.name || held.Owner != "" && o.label != held.Owner {
			continue
		}
		if o.phase != over || later(o.left, o.stays).Add(reachBound).After(a.began) || w.troubled(o).Add(reachBound).After(a.began) {
			return ""
		}
	}
	if held.Owner == "" {
		return "nobody had it"
	}
	return "that one had left"
}

// troubled is until when faults may have kept what o left at the servers.
func (w *World) troubled(o *call) time.Time {
	at := w.calm(o.c, len(w.servers))
	if _, closing := o.c.ends(); o.c.isDead() || !closing.IsZero() {
		at = later(at, later(o.c.killed(), closing)).Add(o.ttl)
	}
	return at
}

// calm is since when, or from when on, the way of a client to n of the servers
// is in order, and those vote.
func (w *World) calm(c *client, n int) time.Time {
	at := make([]time.Time, 0, len(w.servers))
	for _, l := range c.links {
		at = append(at, later(l.calm(), l.staleUntil()))
	}
	sortTimes(at)
	return at[n-1]
}

// calmMajority is calm for a majority, without the servers whose clocks are skewed. Those are
// always a minority.
func (w *World) calmMajority(c *client) time.Time {
	var at []time.Time
	for _, l := range c.links {
		if !l.server.isSkewed() {
			at = append(at, later(l.calm(), l.staleUntil()))
		}
	}
	sortTimes(at)
	return at[w.quorum()-1]
}

func sortTimes(at []time.Time) { slices.SortFunc(at, time.Time.Compare) }

// look is what was last seen of a lock at one server.
type look struct {
	label string // whose it is; "" for nobody's
	since time.Time
}

// watch looks at the servers every now and then, for what no call can tell.
func (w *World) watch(stop context.Context) {
	seen := make(map[string][]look)
	for _, name := range w.names {
		seen[name] = make([]look, len(w.servers))
	}
	for stop.Err() == nil {
		sleep(stop, 100*time.Millisecond)
		now := time.Now()
		for _, name := range w.names {
			for i, s := range w.servers {
				label := ""
				if f := strings.SplitN(s.entry(name), " ", 3); len(f) == 3 {
					label = f[2]
				}
				if at := &seen[name][i]; at.label != label || at.since.IsZero() {
					*at = look{label, now}
				}
			}
			w.examine(name, seen[name], now)
		}
	}
}

func (w *World) examine(name string, seen []look, now time.Time) {
	w.mu.Lock()
	calls := w.calls[:0:0]
	kept := w.calls[:0]
	for _, a := range w.calls {
		if a.phase == over && now.Sub(later(a.left, a.stays)) > 2*time.Minute {
			continue
		}
		kept = append(kept, a)
		if a.name == name {
			calls = append(calls, a)
		}
	}
	w.calls = kept
	type finding struct {
		rule Rule
		text string
	}
	var found []finding
	for _, a := range calls {
		dead := a.c.killed()
		switch {
		case a.phase == asking && w.redlock && slot.Is(a.others): // it waits for other keys
		case a.phase == asking && a.wait && dead.IsZero() && a.c.isOpen() && (a.ends.IsZero() || now.Before(a.ends)):
			free := make([]time.Time, len(seen))
			for i, at := range seen {
				free[i] = now.Add(time.Hour)
				available := at.label == "" || at.label == a.label
				if available && !w.servers[i].isSkewed() {
					free[i] = later(later(at.since, a.began), a.c.links[i].calm())
					if now.Sub(a.c.links[i].staleUntil()) < staleBound {
						free[i] = free[i].Add(staleBound)
					}
				}
			}
			sortTimes(free)
			if rest := now.Sub(free[w.quorum()-1]); rest > reachBound+20*w.latency {
				found = append(found, finding{RuleReach, fmt.Sprintf("%s waits, and the lock is free for %v", a.label, rest.Round(time.Millisecond))})
			}
		case a.phase == over:
			for i, at := range seen {
				if at.label != a.label {
					continue
				}
				until := later(later(a.left, a.stays), a.c.links[i].calm())
				if !dead.IsZero() || !a.c.isOpen() { // what it sent may still arrive, and nobody frees it
					until = until.Add(a.ttl * 7 / 6)
				}
				if w.redlock && a.h == nil { // without a majority, a call asks until its timeout even if its caller has left
					until = later(until, slices.MinFunc([]time.Time{w.calm(a.c, w.quorum()), a.left.Add(callBound)}, time.Time.Compare))
				}
				until = later(until, at.since) // an offer to one who has left is short
				if now.Sub(a.c.links[i].staleUntil()) < staleBound {
					until = until.Add(staleBound) // each connection that is silent for ever costs a time-out
				}
				if rest := now.Sub(until); rest > leftBound+20*w.latency {
					found = append(found, finding{RuleLeft, fmt.Sprintf("%s was over %v ago, and its entry is still at %s", a.label, now.Sub(a.left).Round(time.Millisecond), w.servers[i].name)})
				}
			}
		}
	}
	w.mu.Unlock()
	for _, f := range found {
		w.fail(f.rule, name, "%s", f.text)
	}
}
