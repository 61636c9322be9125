//go:build linux

package operations

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/test/internal/catalog"
)

const (
	// recoveryTimeout is how long a Locker may take to use a store that serves.
	recoveryTimeout = 20 * time.Second
	// awaitTimeout bounds every wait whose length is not asserted.
	awaitTimeout = 2 * time.Minute
)

// Cell is one operation on one set-up, as its action sees it.
type Cell struct {
	*testing.T

	// Store is the running set-up. Lockers and commands that start later use its current URLs, so
	// an action that rotates a password changes them.
	Store *catalog.Deployment

	spec
	network
	application

	began time.Time

	observedMu sync.Mutex
	observed   []observation
}

// observation is one occurrence of an Outcome.
type observation struct {
	outcome Outcome
	lock    string        // its name
	lasted  time.Duration // for TwoHolders
	detail  string
}

func runCell(t *testing.T, s spec) {
	c := &Cell{T: t, spec: s, began: time.Now()}
	t.Cleanup(c.checkAllSocketsClosed) // runs last
	options := s.action.Options
	options.Replicable = true
	if s.action.Routed {
		options.Route = c.Route
	}
	c.Store = s.setup.Deploy(t, options)
	c.eachCondition(func(k condition) func(*Cell) { return k.prepare })
	if s.action.Prepare != nil {
		s.action.Prepare(c)
	}
	fmt.Println(deployedLine)
	defer c.judge()
	defer c.stopApplication()

	opened := socketsOpenedBy(c, c.startApplication)
	c.eachCondition(func(k condition) func(*Cell) { return k.begin })
	c.Note("the operation begins")
	s.action.Do(c)
	c.eachCondition(func(k condition) func(*Cell) { return k.end })
	c.Note("the operation is over")
	opened = append(opened, socketsOpenedBy(c, c.checkRecovery)...)
	c.stopApplication()
	c.checkNoEntries()
	c.checkNoGoroutines()
	c.checkSocketsClosed(opened)
}

// Note logs a step with the time since the cell began.
func (c *Cell) Note(format string, args ...any) {
	c.Helper()
	c.Logf("%5.1fs %s", time.Since(c.began).Seconds(), fmt.Sprintf(format, args...))
}

// Must ends the cell if err is not nil.
func (c *Cell) Must(err error) {
	c.Helper()
	if err != nil {
		c.Fatal(problemMark, err)
	}
}

// Await polls until ok returns true, and ends the cell if that takes two minutes.
func (c *Cell) Await(what string, ok func() bool) {
	c.Helper()
	if !eventually(awaitTimeout, ok) {
		c.Fatalf("%s waited %v for %s", problemMark, awaitTimeout, what)
	}
}

// Bounded returns a context that ends after two minutes.
func (c *Cell) Bounded() context.Context {
	ctx, cancel := context.WithTimeout(c.Context(), awaitTimeout)
	c.Cleanup(cancel)
	return ctx
}

// AwaitRenewals returns when each held lock has been lost, or renewed by a request that was sent
// after the call. That takes about a third of the TTL, and one TTL at most.
func (c *Cell) AwaitRenewals() {
	c.Helper()
	c.awaitRenewalsSince(time.Now())
}

func (c *Cell) awaitRenewalsSince(since time.Time) {
	c.Helper()
	endedOrRenewed := func(h *lock.Handle) bool { return h.Err() != nil || h.Deadline().After(since.Add(h.TTL())) }
	for _, h := range c.keptHandles() {
		if h.Deadline().IsZero() { // no clock ends it
			_ = h.Confirm(c.Bounded()) // a loss ends the handle, which its holder reports
			continue
		}
		c.Await("a renewal of "+h.Name(), func() bool { return endedOrRenewed(h) })
	}
	for _, h := range c.handlesToConfirm() {
		c.Await("a renewal of "+h.Name(), func() bool { return endedOrRenewed(h) || h.Confirm(c.Bounded()) == nil })
	}
}

// CheckKept asserts that no lock has been lost so far, even if the cell declares LocksLost.
func (c *Cell) CheckKept() {
	c.Helper()
	if lost := c.observations(LocksLost); len(lost) > 0 {
		c.problem("%s: too early: %s", LocksLost, lost[0].detail)
	}
}

// AllowLossIfLong declares LocksLost if the servers were unavailable for longer than locks survive.
func (c *Cell) AllowLossIfLong(what string, took time.Duration) {
	if took > lock.DefaultTTL/2 {
		c.Note("%s took %v, which no held lock need survive", what, took)
		c.exceptions = append(c.exceptions, Exception{Outcome: LocksLost, Maybe: true})
	}
}

// CheckNewLocks asserts that the running Lockers and the idle one get a new lock within 20 s, and
// then a one-shot run at its first attempt. If they do not, the outcome is NoNewLocks.
func (c *Cell) CheckNewLocks() {
	if c.CheckOpenLockers() && !c.under(ConnectionsRefused) {
		if err := c.runOnce(); err != nil {
			c.observe(observation{outcome: NoNewLocks, detail: err.Error()})
		}
	}
}

// CheckOpenLockers is CheckNewLocks without the one-shot run, for a fault that keeps new processes
// from connecting. It reports whether all Lockers got a lock.
func (c *Cell) CheckOpenLockers() bool {
	instances := c.instances
	if c.under(ConnectionsRefused) { // the idle Locker may have closed its own
		instances = []instance{c.instance("holder"), c.instance("rival")}
	}
	err := c.takeNewLocksWith(instances, recoveryTimeout)
	if err != nil {
		c.observe(observation{outcome: NoNewLocks, detail: err.Error()})
	}
	return err == nil
}

// checkRecovery asserts what must hold after the action.
func (c *Cell) checkRecovery() {
	over := time.Now()
	late, mayBeLate := c.exception(LateLocks)
	var err error
	if !c.action.Unwatched { // the command gets one attempt, so Lockers first show that the store serves
		err = c.takeNewLocks(recoveryTimeout)
	}
	if err == nil {
		err = c.runOnce()
	}
	if err == nil && c.action.Unwatched {
		err = c.takeNewLocks(recoveryTimeout)
	}
	awaitLogins := func() { time.Sleep(time.Until(over.Add(late.For))) } // open connections may work before new ones do
	if err != nil {
		c.observe(observation{outcome: LateLocks, detail: err.Error()})
		if !mayBeLate {
			return
		}
		c.Must(c.takeNewLocks(time.Until(over.Add(late.For + recoveryTimeout))))
		awaitLogins()
		c.Must(c.runOnce())
	}
	awaitLogins() // checkFeatures opens a Locker
	c.checkFeatures(func() {
		if !c.action.Unwatched {
			c.awaitRenewalsSince(over)
			c.checkCommandExcluded()
			c.checkTakeover()
		}
	})
}

// freeTimeout is how long a released lock may stay taken. It is too short for a lock to expire,
// unless one was lost, or its Locker can no longer log in. That may first show in Close.
// A new primary that may lack the latest record may also lack a release.
func (c *Cell) freeTimeout() time.Duration {
	_, refused := c.exception(Refused)
	_, losesWrites := c.exception(PeriodsRepeat)
	if refused || losesWrites || len(c.observations(LocksLost)) > 0 {
		return lock.DefaultTTL + recoveryTimeout
	}
	return lock.DefaultTTL / 2
}

func (c *Cell) observe(o observation) {
	c.observedMu.Lock()
	defer c.observedMu.Unlock()
	if strings.HasPrefix(o.lock, manyLockPrefix) { // one note for all
		o.lock = manyLockPrefix
	}
	if !slices.ContainsFunc(c.observed, func(p observation) bool { return p.outcome == o.outcome && p.lock == o.lock }) {
		c.Note("%s: %s", o.outcome, o.detail)
	}
	c.observed = append(c.observed, o)
}

func (c *Cell) observations(outcome Outcome) []observation {
	c.observedMu.Lock()
	defer c.observedMu.Unlock()
	return slices.DeleteFunc(slices.Clone(c.observed), func(o observation) bool { return o.outcome != outcome })
}

// judge compares what was observed with what is declared.
func (c *Cell) judge() {
	complete := !c.Failed()
	for _, outcome := range []Outcome{TwoHolders, TokensFall, LocksLost, Refused, NoNewLocks, LateLocks, OldAddress, PeriodsRepeat, OthersSuffer} {
		seen := c.observations(outcome)
		e, isDeclared := c.exception(outcome)
		if isDeclared && !e.Maybe && len(seen) == 0 && complete {
			c.problem("%q is declared, and did not occur", outcome)
		}
		for _, o := range seen {
			if !isDeclared || e.For > 0 && o.lasted > e.For || e.Locks != nil && !slices.Contains(e.Locks, o.lock) {
				c.problem("%s: %s (1 of %d)", outcome, o.detail, len(seen))
				break
			}
		}
	}
}

// problem fails the cell with a line that the summary repeats.
func (c *Cell) problem(format string, args ...any) {
	c.Helper()
	c.Error(problemMark, fmt.Sprintf(format, args...))
}

// eventually polls until ok returns true, and reports whether it did so in time.
func eventually(timeout time.Duration, ok func() bool) bool {
	for deadline := time.Now().Add(timeout); !ok(); time.Sleep(200 * time.Millisecond) {
		if time.Now().After(deadline) {
			return false
		}
	}
	return true
}
