package postgres

import (
	"fmt"
	"sync/atomic"

	"github.com/interlock-go/lock/driver"
)

// claimState is a claim's lock on a session, or its request for one. The server knows only
// sessions, so claimState records which claim has a lock, and makes sure that only this claim
// unlocks it, and once.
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

	published atomic.Bool // publishLabel has sent its statement
	label     string      // under the session's turn: the numbers that it may have locked, as an SQL array

	// The rest is under s.mu.

	inFlight   bool   // a statement for it is unanswered; if the session has ended, it stays so
	op         lockOp // what that statement does
	releasing  bool   // that statement unlocks
	held       bool
	nextReader *claimState // another reader on the session
	abandoned  bool        // the claim has given it up: if a late answer brings the lock, it is unlocked at once
	detached   bool        // the session no longer counts it
	token      int64
	standby    bool   // the synchronous standby may not have the token yet
	holder     string // the holder's owner, if the holder is on this session
	err        error  // why the last statement failed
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
	known, asked := cs.held || cs.inFlight && cs.s.cause != nil, cs.inFlight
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
	case s.cause != nil && (cs.held || cs.inFlight), cs.inFlight, cs.held && c.Op == driver.Free:
		c.Answer = driver.Answer{Err: err}
		if err == nil {
			c.Err = fmt.Errorf("%w: %w", driver.ErrUnavailable, s.cause)
		}
	case cs.held:
		cs.grant(c)
	case c.Op == driver.Free, cs.err != nil: // cs.err may be from a late answer
		c.Answer = driver.Answer{State: driver.Gone, Err: cs.err}
	case err != nil:
		c.Answer = driver.Answer{State: driver.Gone, Err: err}
	default:
		c.Answer = driver.Answer{State: driver.Held, Holder: cs.holder}
	}
	s.mu.Unlock()
	if c.State == driver.Gone || c.State == driver.Held {
		cs.detach()
		if c.Op == driver.Take {
			c.Data = nil
		}
	}
}
