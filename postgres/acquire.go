package postgres

import (
	"context"
	"errors"
	"strconv"
	"time"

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

// planAcquire chooses the statement that locks. With joined, the session already has the
// lock for another reader. s.mu is held.
func (cs *claimState) planAcquire(joined bool) {
	switch {
	case joined:
		cs.op = opJoinShared
	case cs.shared:
		cs.op = opTryShared
	case cs.fenced:
		cs.op = opTryFenced
	default:
		cs.op = opTry
	}
}

// grant sets the answer for a claim that has its lock. s.mu is held.
func (cs *claimState) grant(c *driver.Claim) {
	c.Answer = driver.Answer{State: driver.Granted, Token: cs.token, From: cs.s.confirmed}
}

// setHolderTTLs sets Left for locks of other sessions: how long these outlive their holders.
func (s *session) setHolderTTLs(ctx context.Context, claims []*driver.Claim) {
	keys := make([]int64, len(claims))
	for i, c := range claims {
		keys[i] = lockKey(s.st.o.Prefix, c.Name)
	}
	table, _ := s.lookUp(ctx, keys) // it is only information for people
	for i, c := range claims {
		c.Left = table.locks[keys[i]].ttl
	}
}

// initialQuota is how many locks a new session may take before it checks the server's lock
// table.
const initialQuota = 4

// quotaMaxAge is how long a session relies on a check of the lock table. After that, others may
// have used the entries that it has freed.
const quotaMaxAge = 100 * time.Millisecond

// reserveQuota checks whether the server's lock table has room for the claims, if the session
// has used up its last share.
func (s *session) reserveQuota(ctx context.Context, claims []*driver.Claim) error {
	n := 0
	for _, c := range claims {
		if c.Op == driver.Take {
			n++
		}
	}
	s.mu.Lock()
	if s.quota > s.maxQuota && !isRecent(s.quotaChecked, quotaMaxAge) {
		s.quota = s.maxQuota
	}
	enough := n == 0 || s.quota >= n
	s.mu.Unlock()
	if enough {
		return nil
	}
	left, err := s.value(ctx, lockQuota, strconv.Itoa(n))
	if err != nil {
		return err
	}
	more, err := strconv.Atoi(left)
	if err != nil || more < n {
		return errors.Join(errLockTableFull, err)
	}
	s.mu.Lock()
	s.quota, s.quotaChecked = more, driver.Now()
	s.mu.Unlock()
	return nil
}

// quotaToRecheck returns for how many locks a batch of releases should check the lock table, or 0.
// Their callers may be back at once, and would otherwise spend a round trip on it. s.mu is held.
func (s *session) quotaToRecheck(releases int) int {
	if releases < 2 || s.quota+releases <= s.maxQuota || s.quotaChecked.IsZero() || isRecent(s.quotaChecked, quotaMaxAge/2) {
		return 0
	}
	return s.lockCount
}

// confirmQuota takes the answer to such a check. s.mu is held.
func (s *session) confirmQuota(left string) {
	more, _ := strconv.Atoi(left)
	s.quota, s.quotaChecked = min(s.quota, more), driver.Now()
}
