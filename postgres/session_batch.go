package postgres

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/storekit/slot"
)

// sessionBatch has the claims of a call that go to one session.
type sessionBatch struct {
	s      *session // nil if the session for the TTL must be made first
	ttl    time.Duration
	claims []*driver.Claim
}

// groupBySession assigns each claim to the session that knows it, or else to the session for its
// TTL. It answers claims that need no session.
func (st *store) groupBySession(batches []sessionBatch, claims []*driver.Claim) []sessionBatch {
	for n, c := range claims {
		var s *session
		if t, waits := c.Data.(*ticket); waits && !t.redeem(c) {
			continue
		}
		cs, _ := c.Data.(*claimState)
		switch {
		case cs.retainOrDetach(c):
			s = cs.s
		case c.Op == driver.Free:
			continue
		default:
			var send bool
			if s, send = st.beginAcquire(c); !send {
				continue
			}
		}
		i := slices.IndexFunc(batches, func(b sessionBatch) bool { return b.s == s && (s != nil || b.ttl == c.TTL) })
		if i < 0 {
			batches = append(batches, sessionBatch{s: s, ttl: c.TTL, claims: claims[n : n+1 : n+1]})
			continue
		}
		batches[i].claims = append(batches[i].claims, c)
	}
	return batches
}

// runBatch carries out a batch.
func (st *store) runBatch(ctx context.Context, b sessionBatch) {
	if b.s == nil {
		s, err := st.pool.enter(ctx, b.ttl)
		if err != nil {
			for _, c := range b.claims {
				c.Answer = driver.Answer{State: driver.Gone, Err: classifyError(err)}
			}
			return
		}
		st.pool.join(s, len(b.claims)-1)
		for _, c := range b.claims {
			c.Data = newClaimState(s, c)
		}
		b.s = s
	}
	b.s.do(ctx, b.claims)
}

// do takes and frees locks for claims, whose states are on this session.
func (s *session) do(ctx context.Context, claims []*driver.Claim) {
	if s.err() != nil {
		s.failClaims(ctx, claims)
		return
	}
	full := s.reserveQuota(ctx, claims)
	err := s.submit(ctx, claims, len(claims)*claimSize, func() bool { return s.writeBatch(claims, full) }, (*session).applyResults)
	if s.err() != nil {
		s.failClaims(ctx, claims)
		return
	}
	var kept, held, replicated []*driver.Claim
	pinned := false
	for _, c := range claims {
		if c.Op == driver.Free && c.Keep > 0 {
			kept = append(kept, c)
			continue
		}
		cs := c.Data.(*claimState)
		if !pinned && c.Op == driver.Take && !c.Queue {
			pinned = true
			s.st.pool.join(s, 1) // no waiter may take the session before setHolderTTLs
		}
		cs.answer(c, err)
		switch {
		case c.State == driver.Granted && cs.standby:
			replicated = append(replicated, c)
		case c.State == driver.Held && !c.Queue && c.Holder == "" && !slot.IsInternal(c.Name):
			held = append(held, c)
		}
	}
	if len(kept) > 0 {
		s.keepForMinHold(ctx, kept)
	}
	if len(replicated) > 0 {
		s.st.standby.awaitTokens(ctx, replicated)
	}
	for _, c := range claims {
		if c.Op == driver.Take {
			s.publishLabel(ctx, c)
		}
	}
	if len(held) > 0 {
		s.setHolderTTLs(ctx, held)
	}
	if pinned {
		s.st.pool.leave(s)
	}
}

// writeBatch writes the statements for claims, and reports whether there are any. If full is not
// nil no locks can be taken.
func (s *session) writeBatch(claims []*driver.Claim, full error) bool {
	states, recheck := s.planBatch(claims, full)
	if len(states) == 0 {
		return false
	}
	s.writeLocks(states)
	if s.out.checksQuota = recheck > 0; s.out.checksQuota {
		s.write(lockQuotaAfter, strconv.Itoa(recheck))
	}
	return true
}

// planBatch returns the states for the next statement, and the result of quotaToRecheck.
func (s *session) planBatch(claims []*driver.Claim, full error) ([]*claimState, int) {
	states := s.out.claims[:0]
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.cause != nil { // keepAliveLoop has ended it meanwhile
		return nil, 0
	}
	releases := 0
	for _, op := range [...]driver.Op{driver.Free, driver.Take} { // in the order of the statement
		for _, c := range claims {
			if c.Op != op {
				continue
			}
			cs := c.Data.(*claimState)
			other := s.locks[cs.key]
			joined := cs.shared && other != nil && other.shared && other.held && !other.releasing
			switch cs.err = nil; {
			case c.Op == driver.Free && (c.Keep > 0 || !cs.held), c.Op == driver.Take && cs.held:
				continue // an earlier free may already have unlocked it, and another claim may have the number now
			case c.Op == driver.Take && other != nil && !joined: // the server would grant it to the session again
				cs.holder = other.owner
				continue
			case c.Op == driver.Take && cs.queueKey != cs.key && s.locks[cs.queueKey] != nil: // and the queue's lock too
				continue
			case c.Op == driver.Take && full != nil:
				cs.err = full
				continue
			}
			if cs.inFlight = true; c.Op == driver.Free {
				cs.planRelease()
				releases++
			} else {
				cs.planAcquire(joined)
				s.addLock(cs)
			}
			if states = append(states, cs); !cs.place {
				s.changing++
			}
		}
	}
	s.updateAlone()
	return states, s.quotaToRecheck(releases)
}

// writeLocks writes the statements that lock or unlock for states, and sorts states so that
// unlocking comes first.
func (s *session) writeLocks(states []*claimState) {
	slices.SortStableFunc(states, func(a, b *claimState) int { return int(a.op) - int(b.op) })
	s.out.claims = states
	for len(states) > 0 {
		do, n := states[0].op, 1
		for n < len(states) && states[n].op == do {
			n++
		}
		s.out.addEach(states[:n], func(cs *claimState) int64 { return cs.key })
		if do > opLeaveShared {
			s.out.addEach(states[:n], func(cs *claimState) int64 { return cs.queueKey })
		}
		if n == 1 {
			s.bind(opStatements[do].one)
		} else {
			s.bind(opStatements[do].many)
		}
		states = states[n:]
	}
	s.writeUnlockLabels(s.out.claims)
}

// addEach adds a parameter: a number, or an array of numbers for several states.
func (x *exchange) addEach(states []*claimState, number func(*claimState) int64) {
	if len(states) == 1 {
		x.add(strconv.AppendInt(x.text, number(states[0]), 10))
		return
	}
	text := x.text
	text = append(text, '{')
	for i, cs := range states {
		if i > 0 {
			text = append(text, ',')
		}
		text = strconv.AppendInt(text, number(cs), 10)
	}
	x.add(append(text, '}'))
}

// applyResults handles the answer to a statement that locks or unlocks. The caller must have the
// session's turn.
func (s *session) applyResults(err error) {
	states, rows := s.x.claims, s.x.rows
	room := ""
	if err == nil && s.x.checksQuota {
		rows, room = rows[:len(rows)-1], rows[len(rows)-1]
	}
	if err == nil && len(rows) != len(states) {
		err = fmt.Errorf("unexpected reply: got %d rows, want %d", len(rows), len(states))
	}
	var free, abandoned []*claimState
	var passedOn *claimState
	s.mu.Lock()
	for i, cs := range states {
		freed, stays := cs.releasing, true
		cs.releasing = false
		switch {
		case err != nil: // it is not known which parts were carried out
			stays = false
			if cs.err = err; freed {
				cs.err = nil
			}
		case freed:
			if cs.err = nil; rows[i] == "f" {
				cs.err = driver.ErrTaken
			}
			if rows[i] == passed {
				passedOn = cs
			}
			s.removeLock(cs)
		case rows[i] == "f":
			s.removeLock(cs)
		default:
			cs.held = true
			cs.token, cs.standby, cs.err = parseToken(rows[i])
			stays = cs.err == nil && !cs.abandoned
		}
		if cs.inFlight = !stays; !stays {
			cs.planRelease()
			free = append(free, cs)
			continue
		}
		if !cs.place {
			s.changing--
		}
		if cs.abandoned {
			abandoned = append(abandoned, cs)
		}
	}
	if s.updateAlone(); room != "" {
		s.confirmQuota(room)
	}
	s.mu.Unlock()
	if passedOn != nil {
		s.st.waiters.recordPassed(passedOn.key)
	}
	for _, cs := range abandoned {
		cs.detach()
	}
	clear(states)
	s.x.undo = free
}

// undo unlocks what applyResults has found unwanted or in doubt. The caller must have the session's turn.
func (s *session) undo(states []*claimState) {
	s.drainPipeline()
	s.writeLocks(states)
	if err := s.exec(); err != nil {
		s.stop(err, false)
		return
	}
	var abandoned []*claimState
	s.mu.Lock()
	for _, cs := range states {
		cs.inFlight = false
		if s.removeLock(cs); !cs.place {
			s.changing--
		}
		if cs.abandoned {
			abandoned = append(abandoned, cs)
		}
	}
	s.mu.Unlock()
	for _, cs := range abandoned {
		cs.detach()
	}
}
