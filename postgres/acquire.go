package postgres

import (
	"github.com/interlock-go/lock/driver"
)

// An acquisition is a pg_try_advisory_lock on the shared session of its TTL, sent in one batch
// with other claims (session_batch.go). If the lock is held, wait.go takes over.

// beginAcquire attaches a new claim to the shared session, or returns nil if that must be
// opened first. It returns false if it has answered the claim without the server.
func (st *store) beginAcquire(c *driver.Claim) (*session, bool) {
	if c.Fenced && st.standby.isDown() { // do not block others while no token can be had
		c.Answer = driver.Answer{State: driver.Gone, Err: errStandby}
		return nil, false
	}
	if c.Queue && st.skipsTry(c) {
		return nil, false
	}
	s := st.pool.ready(c.TTL)
	if s != nil {
		c.Data = newClaimState(s, c)
	}
	return s, true
}

// skipsTry answers Held for a claim that should queue without trying first: a waiter for its
// lock exists, or this Locker has just passed the lock on.
func (st *store) skipsTry(c *driver.Claim) bool {
	ws := &st.waiters
	ws.mu.Lock()
	defer ws.mu.Unlock()
	passed := c.Others == 0 && isRecent(ws.passed, passedFor)
	if !passed && len(ws.active) == 0 {
		return false
	}
	r := st.requestOf(c)
	if ws.active[r] == nil && !(passed && ws.passedKey == r.key) {
		return false
	}
	c.Answer = driver.Answer{State: driver.Held, Holder: st.pool.holderOf(r.key).owner}
	return true
}

// planAcquire reports whether a try must be sent for the claim, and chooses its statement. If full
// is not nil no locks can be taken. s.mu is held.
func (cs *claimState) planAcquire(full error) bool {
	if cs.phase != claimNew && cs.phase != claimBlocked {
		return false
	}
	switch rival := cs.rival(); {
	case rival != nil && rival.phase != claimHeld:
		cs.setPhase(claimBlocked)
	case rival != nil:
		if rival.key == cs.key {
			cs.holder, cs.holderTTL = rival.owner, cs.s.ttl
		}
		cs.setPhase(claimGone)
	case full != nil:
		cs.err = full
		cs.setPhase(claimGone)
	default:
		cs.op = opTry
		if cs.shared {
			cs.op = opTryShared
		} else if cs.fenced {
			cs.op = opTryFenced
		}
		cs.setPhase(claimTaking)
	}
	return cs.phase == claimTaking
}

// rival returns a claim on the same session that keeps cs from a try, or nil: the server would grant
// the lock, or the queue's, to the session again. A holder is preferred, since it decides the
// answer. s.mu is held.
func (cs *claimState) rival() (rival *claimState) {
	for _, key := range [...]int64{cs.key, cs.queueKey} {
		for other := cs.s.locks[key]; other != nil && other.excludes(cs); other = other.nextReader {
			if other.phase == claimHeld {
				return other
			}
			rival = other
		}
	}
	for _, earlier := range cs.s.blocked { // newcomers must not starve these
		if earlier == cs {
			break
		}
		if earlier.excludes(cs) || cs.excludes(earlier) {
			return earlier
		}
	}
	return rival
}

// excludes reports whether a try for other may not be sent while cs is at the server. s.mu is held.
func (cs *claimState) excludes(other *claimState) bool {
	if cs.key == other.key {
		return !cs.shared || !other.shared || cs.inDoubt && cs.phase != claimHeld // or overlapping tries could put off the undo for ever
	}
	return cs.key == other.queueKey
}

// grant sets the answer for a claim that has its lock. s.mu is held.
func (cs *claimState) grant(c *driver.Claim) {
	c.Answer = driver.Answer{State: driver.Granted, Token: cs.token, From: cs.s.confirmed}
}
