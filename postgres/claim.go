package postgres

import (
	"fmt"
	"slices"
	"time"

	"github.com/interlock-go/lock/driver"
)

// claimPhase says what a session has of a claim. These are all the transitions:
//
//	from                         event                                           to
//	claimNew                     it needs the answer to another claim first      claimBlocked
//	claimNew, claimBlocked       its try is sent, or its waiter blocks           claimTaking
//	claimNew, claimTaking        a waiter or the server grants it                claimHeld
//	claimNew, claimBlocked       the session refuses it, or its caller leaves    claimGone
//	claimHeld                    Free, or the grant came after it was abandoned  claimReleasing
//	claimHeld                    a waiter passes its lock on to its claims       claimGone
//	claimReleasing               the server ends the session first               claimHeld
//	claimTaking, claimReleasing  it ends as the last claim of a lock in doubt    claimUndoing
//	claimTaking, claimReleasing  any other answer                                claimGone
//	claimUndoing                 the answer                                      claimGone
//
// A claim that is at the server keeps its phase once the session has ended.
type claimPhase uint8

const (
	claimNew     claimPhase = iota
	claimBlocked            // nothing was sent, and other names are sent meanwhile
	claimTaking
	claimHeld
	claimReleasing
	claimUndoing // it unlocks whatever a failed statement may have left
	claimGone
)

func (p claimPhase) inFlight() bool {
	return p == claimTaking || p == claimReleasing || p == claimUndoing
}

func (p claimPhase) atServer() bool { return p == claimHeld || p.inFlight() }

// claimState is a claim's lock on a session, or its request for one. The server knows only
// sessions, so claimState records which claim has a lock, and makes sure that only this claim
// unlocks it, and once.
//
// The server counts how often a session has taken a lock. So a writer is the only claim for its
// number, while each reader adds one to the count and need not wait for the answers to the others.
type claimState struct {
	s        *session
	key      int64 // the number of the lock
	queueKey int64 // the number of the queue's lock; key for a claim that ignores the queue
	shared   bool
	owner    string
	fenced   bool
	place    bool // it is the queue's lock of a waiter that polls, so its loss harms nobody
	waited   bool // a waiter got it, so others are likely to be queued
	lost     func(error)

	// The rest is under s.mu.

	phase      claimPhase
	op         lockOp      // what its statement does, while it is in flight
	nextReader *claimState // another reader on the session
	uncounted  bool        // it relies on another reader's count, since a waiter got the lock once for both
	inDoubt    bool        // a statement for its lock has failed, so the server's count may be too high
	abandoned  bool        // the claim has given it up: if a late answer brings the lock, it is unlocked at once
	detached   bool        // the pool no longer counts it
	published  bool        // its label was sent, and not refused for lack of room
	label      []int64     // the numbers of its label that it may have locked
	token      int64
	standby    bool          // the synchronous standby may not have the token yet
	holder     string        // the holder's owner, if the holder is on this session
	holderTTL  time.Duration // how long the holder's session outlives it, if that is known
	err        error         // why the last statement failed
}

// hasLock reports whether the lock was granted, and is not known to be released. s.mu is held.
func (cs *claimState) hasLock() bool { return cs.phase == claimHeld || cs.phase == claimReleasing }

// setPhase also updates the session's lists and counts of claims. s.mu is held.
func (cs *claimState) setPhase(to claimPhase) {
	s, from := cs.s, cs.phase
	if from == to {
		return
	}
	cs.phase = to
	switch {
	case to == claimBlocked:
		s.blocked = append(s.blocked, cs)
	case from == claimBlocked:
		s.blocked = slices.DeleteFunc(s.blocked, func(other *claimState) bool { return other == cs })
	case to == claimHeld && !cs.place:
		s.holders++
	case from == claimHeld && !cs.place:
		s.holders--
	}
	if to.atServer() && !from.atServer() {
		cs.link()
	} else if from.atServer() && !to.atServer() {
		cs.unlink()
	}
	if from == claimBlocked || !to.inFlight() {
		s.changed.notify()
	}
}

func (cs *claimState) link() {
	s := cs.s
	cs.nextReader, s.locks[cs.key] = s.locks[cs.key], cs
	if cs.nextReader == nil {
		s.quota--
	}
}

func (cs *claimState) unlink() {
	s := cs.s
	first := s.locks[cs.key]
	at := &first
	for *at != cs {
		at = &(*at).nextReader
	}
	*at, cs.nextReader = cs.nextReader, nil
	cs.label = nil
	if first == nil {
		delete(s.locks, cs.key)
		s.quota++
		return
	}
	first.inDoubt = first.inDoubt || cs.inDoubt
	s.locks[cs.key] = first
}

func newClaimState(s *session, c *driver.Claim) *claimState {
	key := lockKey(s.st.o.Prefix, c.Name)
	next := key
	shared := c.Others > 0
	if c.Queue || shared { // readers that ignore the queue could keep a waiting writer out for ever
		next = queueKey(key)
	}
	return &claimState{s: s, key: key, queueKey: next, shared: shared, owner: c.Owner, fenced: c.Fenced, lost: c.Lost}
}

// retainOrDetach reports whether the session has the claim's lock, or may have it and will not
// answer. Otherwise it separates the claim from the session: if a statement under way
// still brings the lock, that is unlocked at once. cs may be nil.
func (cs *claimState) retainOrDetach(c *driver.Claim) bool {
	c.Answer = driver.Answer{State: driver.Gone}
	if cs == nil {
		return false
	}
	cs.s.mu.Lock()
	asked := cs.phase.inFlight()
	known := cs.phase == claimHeld || cs.phase == claimReleasing && c.Op == driver.Free || asked && cs.s.cause != nil
	cs.abandoned = cs.abandoned || !known
	cs.s.mu.Unlock()
	switch {
	case known:
		return true
	case asked:
		c.Answer = driver.Answer{Err: errUnanswered}
	default:
		cs.detach()
	}
	if c.Op == driver.Take {
		c.Data = nil
	}
	return false
}

// detach records that nothing of the claim is left on the session.
func (cs *claimState) detach() {
	cs.s.mu.Lock()
	out := cs.detached
	cs.detached = true
	cs.s.mu.Unlock()
	if !out {
		cs.s.st.pool.leave(cs.s)
	}
}

// answer sets the claim's answer after a call. err is the error of the call, if any.
func (cs *claimState) answer(c *driver.Claim, err error) {
	s := cs.s
	s.mu.Lock()
	switch {
	case cs.phase.inFlight(), cs.phase == claimHeld && (s.cause != nil || c.Op == driver.Free):
		c.Answer = driver.Answer{Err: err}
		if err == nil {
			c.Err = fmt.Errorf("%w: %w", driver.ErrUnavailable, s.cause)
		}
	case cs.phase == claimHeld:
		cs.grant(c)
	case c.Op == driver.Free, cs.err != nil: // cs.err may be from a late answer
		c.Answer = driver.Answer{State: driver.Gone, Err: cs.err}
	case err != nil:
		c.Answer = driver.Answer{State: driver.Gone, Err: err}
	default:
		c.Answer = driver.Answer{State: driver.Held, Holder: cs.holder, Left: cs.holderTTL}
	}
	s.mu.Unlock()
	if c.State == driver.Gone || c.State == driver.Held {
		cs.detach()
		if c.Op == driver.Take {
			c.Data = nil
		}
	}
}
