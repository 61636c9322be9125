package postgres

import (
	"fmt"
	"slices"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/storekit/slot"
	"github.com/interlock-go/lock/postgres/internal/pgkeys"
	"github.com/interlock-go/lock/postgres/internal/pgsession"
)

// claimPhase is the state of a claim on its session. These are all the transitions:
//
//	from                         event                                           to
//	claimNew                     it needs the answer to another claim first      claimBlocked
//	claimNew, claimBlocked       its try is sent, or its waiter blocks           claimTaking
//	claimNew, claimTaking        a waiter or the server grants it                claimHeld
//	claimNew, claimBlocked       the session refuses it, or its caller leaves    claimGone
//	claimHeld                    Free, or the grant came after it was abandoned  claimReleasing
//	claimHeld                    a waiter passes its lock on to its claims       claimGone
//	claimTaking, claimReleasing  it is the last claim of a lock in doubt         claimUndoing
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

// inFlight reports whether the outcome of a statement for the claim is outstanding.
func (p claimPhase) inFlight() bool {
	return p == claimTaking || p == claimReleasing || p == claimUndoing
}

// atServer reports whether the session holds, or may hold, a lock for the claim.
func (p claimPhase) atServer() bool { return p == claimHeld || p.inFlight() }

// claimState is a claim's lock on a session, or its request for one. The server knows only
// sessions, so claimState records which claim holds a lock, and makes sure that only this claim
// unlocks it, and only once.
//
// The server counts how often a session has taken a lock. So a writer is the only claim for its
// key, while each reader adds one to the count and need not wait for the answers to other readers.
type claimState struct {
	s        *session
	key      int64 // of the advisory lock
	queueKey int64 // of the queue lock (wait_queue.go); equal to key if the claim ignores the queue
	shared   bool
	owner    string
	fenced   bool
	place    bool // it is the queue lock of a waiter that polls, so its loss is harmless
	waited   bool // a waiter acquired it, so more waiters are likely to be queued
	lost     func(error)

	// The rest is under s.Mu.

	phase         claimPhase
	op            lockOp        // what its statement does, while it is in flight
	nextReader    *claimState   // another reader on the session
	uncounted     bool          // it relies on another reader's count, since a waiter took the lock once for both
	inDoubt       bool          // a statement for its lock has failed, so the server's count may be too high
	abandoned     bool          // its caller has given up: if a late answer grants the lock, it is unlocked at once
	detached      bool          // the pool no longer counts it
	checked       bool          // its release has already called checkBackend
	published     bool          // its label was sent, and not refused for lack of room
	label         []int64       // the numbers of its label that it may have locked
	granted       time.Time     // when it reached claimHeld
	needsStamp    bool          // it is a user's lock, and stampOldLocks has not tried it yet
	stamp         int64         // the number of its stamp, if it may have locked that
	token         int64         // without the session's tokenOffset
	standby       bool          // the token may not have reached the synchronous standby yet
	holder        string        // the holder's owner, if the holder is on this session
	holderTTL     time.Duration // how long the holder's session outlives it, if that is known
	holderGranted time.Time     // when the holder got the lock, if that is known
	err           error         // why the last statement failed
}

// hasLock reports whether the lock was granted, and is not known to be released. s.Mu is held.
func (cs *claimState) hasLock() bool { return cs.phase == claimHeld || cs.phase == claimReleasing }

// setPhase moves the claim to a phase, and updates the session's lists and counts. s.Mu is held.
func (cs *claimState) setPhase(to claimPhase) {
	s := cs.s
	from := cs.phase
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
		cs.granted = time.Now()
	case from == claimHeld && !cs.place:
		s.holders--
	}
	if to.atServer() && !from.atServer() {
		cs.link()
	} else if from.atServer() && !to.atServer() {
		cs.unlink()
	}
	if from == claimBlocked || !to.inFlight() {
		s.Notify()
	}
}

// link adds the claim to s.locks. The first claim of a key uses up one lock of the quota.
func (cs *claimState) link() {
	s := cs.s
	cs.nextReader = s.locks[cs.key]
	s.locks[cs.key] = cs
	if cs.nextReader == nil {
		s.quota--
	}
}

// unlink removes the claim from s.locks. A remaining claim of the same key inherits inDoubt, so that
// the last claim undoes the lock.
func (cs *claimState) unlink() {
	s := cs.s
	first := s.locks[cs.key]
	at := &first
	for *at != cs {
		at = &(*at).nextReader
	}
	*at = cs.nextReader
	cs.nextReader = nil
	cs.label = nil
	cs.stamp = 0
	if first == nil {
		delete(s.locks, cs.key)
		s.quota = min(s.quota+1, s.maxQuota())
		return
	}
	first.inDoubt = first.inDoubt || cs.inDoubt
	s.locks[cs.key] = first
}

func newClaimState(s *session, c *driver.Claim) *claimState {
	key := pgkeys.Lock(s.st.o.Prefix, c.Name)
	queue := key
	shared := c.Others > 0
	if c.Queue || shared { // readers that ignore the queue could keep a waiting writer out for ever
		queue = pgkeys.Queue(key)
	}
	return &claimState{
		s: s, key: key, queueKey: queue, shared: shared, owner: c.Owner, fenced: c.Fenced, lost: c.Lost,
		needsStamp: !slot.IsInternal(c.Name),
	}
}

// retainOrDetach reports whether the claim must stay on its session: it holds the lock, it repeats
// a Free that is in flight, or the session ended before answering it. Otherwise cs is abandoned, and
// the answer is Gone, or Unknown while a statement is in flight. If that statement still takes the
// lock, it is unlocked at once. cs may be nil.
func (cs *claimState) retainOrDetach(c *driver.Claim) bool {
	c.Answer = driver.Answer{State: driver.Gone}
	if cs == nil {
		return false
	}
	cs.s.Mu.Lock()
	inFlight := cs.phase.inFlight()
	repeatsFree := cs.phase == claimReleasing && c.Op == driver.Free
	replyLost := inFlight && cs.s.Err() != nil
	retain := cs.phase == claimHeld || repeatsFree || replyLost
	if !retain {
		cs.abandoned = true
	}
	cs.s.Mu.Unlock()
	switch {
	case retain:
		return true
	case inFlight:
		c.Answer = driver.Answer{Err: pgsession.ErrUnanswered}
	default:
		cs.detach()
	}
	if c.Op == driver.Take {
		c.Data = nil
	}
	return false
}

// detach tells the pool that the claim no longer uses the session. It is idempotent.
func (cs *claimState) detach() {
	cs.s.Mu.Lock()
	wasDetached := cs.detached
	cs.detached = true
	cs.s.Mu.Unlock()
	if !wasDetached {
		cs.s.st.pool.leave(cs.s)
	}
}

// answer sets the claim's answer after a call, whose error is err. The answer is Granted only if the
// claim holds its lock on a session that has not ended. It is Gone or Held only if nothing of the
// claim can be at the server, and Unknown otherwise.
func (cs *claimState) answer(c *driver.Claim, err error) {
	s := cs.s
	s.Mu.Lock()
	held := cs.phase == claimHeld
	heldOnEndedSession := held && s.Err() != nil
	notYetFreed := held && c.Op == driver.Free
	switch {
	case cs.phase.inFlight(), heldOnEndedSession, notYetFreed:
		c.Answer = driver.Answer{Err: err}
		if err == nil {
			c.Err = fmt.Errorf("%w: %w", driver.ErrUnavailable, s.Err())
		}
	case held:
		cs.grant(c)
	case c.Op == driver.Free, cs.err != nil: // cs.err may be from a late answer
		c.Answer = driver.Answer{State: driver.Gone, Err: cs.err}
	case err != nil:
		c.Answer = driver.Answer{State: driver.Gone, Err: err}
	default:
		c.Answer = driver.Answer{State: driver.Held, Holder: cs.holder, HeldFor: heldAtSend(c, cs.holderGranted), Left: cs.holderTTL}
	}
	s.Mu.Unlock()
	if c.State == driver.Gone || c.State == driver.Held {
		cs.detach()
		if c.Op == driver.Take {
			c.Data = nil
		}
	}
}
