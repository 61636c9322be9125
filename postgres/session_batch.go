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

// sessionBatch contains the claims of a call that go to one session.
type sessionBatch struct {
	s      *session // nil if the session for the TTL must be opened first
	ttl    time.Duration
	claims []*driver.Claim
}

// groupBySession assigns each claim to the session that retains it, or else to the shared session
// for its TTL. It answers claims that need no session.
func (st *store) groupBySession(batches []sessionBatch, claims []*driver.Claim) []sessionBatch {
	for n, c := range claims {
		var s *session
		if e, waits := c.Data.(*waitEntry); waits {
			waitFinished := e.resolve(c)
			if !waitFinished {
				continue
			}
		}
		cs, _ := c.Data.(*claimState)
		retained := cs.retainOrDetach(c)
		switch {
		case retained:
			s = cs.s
		case c.Op == driver.Free:
			continue
		default:
			var send bool
			s, send = st.beginAcquire(c)
			if !send {
				continue
			}
		}
		i := slices.IndexFunc(batches, func(b sessionBatch) bool {
			if s == nil {
				return b.s == nil && b.ttl == c.TTL
			}
			return b.s == s
		})
		if i < 0 {
			batches = append(batches, sessionBatch{s: s, ttl: c.TTL, claims: claims[n : n+1 : n+1]})
			continue
		}
		batches[i].claims = append(batches[i].claims, c)
	}
	return batches
}

// runBatch opens the batch's session if necessary, and answers its claims. If an older session turns
// out to be closed, it repeats the tries on a new one.
func (st *store) runBatch(ctx context.Context, b sessionBatch) {
	isNew := b.s == nil
	if isNew {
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
	if isNew || !isHangUp(b.s.err()) {
		return
	}
	again := sessionBatch{ttl: b.s.ttl}
	for _, c := range b.claims {
		if c.Op == driver.Take && !c.Queue && c.State == driver.Gone {
			again.claims = append(again.claims, c)
		}
	}
	if len(again.claims) > 0 {
		st.runBatch(ctx, again)
	}
}

// do takes and frees locks for claims that are attached to this session, and answers them. If there
// is a synchronous standby, a grant with a token stands only once that token has been replicated.
func (s *session) do(ctx context.Context, claims []*driver.Claim) {
	if slices.ContainsFunc(claims, isRelease) {
		s.releasing.Add(1)
		defer s.finishReleases(ctx, claims)
	}
	err := s.changeLocks(ctx, claims)
	if s.err() != nil {
		s.failClaims(ctx, claims)
		return
	}
	var kept, unreplicated []*driver.Claim
	for _, c := range claims {
		if c.Op == driver.Free && c.Keep > 0 {
			kept = append(kept, c)
			continue
		}
		cs := c.Data.(*claimState)
		cs.answer(c, err)
		if c.State == driver.Granted && cs.standby {
			unreplicated = append(unreplicated, c)
		}
	}
	if len(kept) > 0 {
		s.keepForMinHold(ctx, kept)
	}
	if len(unreplicated) > 0 {
		s.st.standby.awaitTokens(ctx, unreplicated)
	}
	s.publishLabels(ctx, claims)
}

// changeLocks sends statements until each claim is held or gone. That takes one exchange, unless a
// claim is blocked or must be undone.
func (s *session) changeLocks(ctx context.Context, claims []*driver.Claim) (err error) {
	size := s.measureBatch(claims)
	for unblocked := true; unblocked && err == nil; {
		err = s.submit(ctx, size, func() bool { return s.writeBatch(claims) }, (*session).applyResults)
		if err == nil {
			unblocked, err = s.awaitClaims(ctx, claims)
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range claims {
		if cs := c.Data.(*claimState); !cs.phase.atServer() {
			cs.setPhase(claimGone)
		}
	}
	return err
}

// measureBatch returns an upper bound on the parameter bytes for claims.
func (s *session) measureBatch(claims []*driver.Claim) (size int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range claims {
		if c.Op == driver.Take {
			size += numberSize // for holdersIfRefused
		}
		size += c.Data.(*claimState).size()
	}
	return size
}

// size returns the parameter bytes of the claim's key, queue key, stamp and label. s.mu is held.
func (cs *claimState) size() int { return (3 + len(cs.label)) * numberSize }

// awaitClaims waits until all claims are held or gone, or until a blocked claim can proceed.
func (s *session) awaitClaims(ctx context.Context, claims []*driver.Claim) (unblocked bool, err error) {
	err = s.await(ctx, func() bool {
		settled := true
		for _, c := range claims {
			cs := c.Data.(*claimState)
			if cs.phase == claimBlocked && !unblocked {
				rival := cs.rival()
				unblocked = rival == nil || rival.phase == claimHeld
			}
			if cs.phase != claimHeld && cs.phase != claimGone {
				settled = false
			}
		}
		return settled || unblocked
	})
	return unblocked, err
}

// writeBatch writes the statements for claims, and reports whether there are any. Only a claim in
// claimHeld is unlocked: otherwise an earlier Free may have unlocked its key, and another claim on the
// session may hold that key now.
func (s *session) writeBatch(claims []*driver.Claim) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.cause != nil { // keepAliveLoop has ended the session meanwhile
		return false
	}
	states := s.out.claims[:0]
	quota := s.quota
	var tried []int64 // the keys of callers that will not wait, and so need a HeldError
	// Tries are planned first, because a planned release would block a try for the same key.
	for _, c := range claims {
		if c.Op != driver.Take {
			continue
		}
		cs := c.Data.(*claimState)
		mustTry := cs.planAcquire()
		if mustTry {
			states = append(states, cs)
			if !c.Queue && !slot.IsInternal(c.Name) {
				tried = append(tried, cs.key)
			}
		}
	}
	s.writeReservation(quota)
	for _, c := range claims {
		cs := c.Data.(*claimState)
		freeNow := c.Op == driver.Free && c.Keep == 0
		if freeNow && cs.phase == claimHeld {
			cs.planRelease()
			states = append(states, cs)
		}
	}
	s.writeLocks(states)
	if len(tried) > 0 {
		s.write(holdersIfRefused, array(tried...))
	}
	return len(states) > 0
}

// writeLocks writes the statements that lock or unlock for states, and sorts states so that
// unlocking comes first. s.mu is held.
func (s *session) writeLocks(states []*claimState) {
	slices.SortStableFunc(states, func(a, b *claimState) int { return int(a.op) - int(b.op) })
	s.out.claims = states
	for len(states) > 0 {
		op := states[0].op
		n := 1
		for n < len(states) && states[n].op == op {
			n++
		}
		s.out.addEach(states[:n], func(cs *claimState) int64 { return cs.key })
		if op.usesQueueKey() {
			s.out.addEach(states[:n], func(cs *claimState) int64 { return cs.queueKey })
		}
		if n == 1 {
			s.bind(opStatements[op].one)
		} else {
			s.bind(opStatements[op].many)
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

// applyResults applies the reply to a batch to its claims, and starts to undo the locks that are
// abandoned or in doubt. An error puts every lock of the batch in doubt, because a rollback does not
// free session-level locks. A reply that arrives after the session has ended is ignored.
func (s *session) applyResults(x *exchange) {
	err := classifyError(x.err)
	reservation, holderRows := x.rowsOf(reserveEntries), x.rowsOf(holdersIfRefused) // the first and the last statement
	rows := x.rows[len(reservation) : len(x.rows)-len(holderRows)]
	if err == nil && len(rows) != len(x.claims) {
		err = fmt.Errorf("unexpected reply: got %d rows, want %d", len(rows), len(x.claims))
	}
	var quota int
	var fullErr error
	if len(reservation) > 0 {
		quota, fullErr = s.parseReservation(reservation[0])
	}
	var table lockTable
	if len(holderRows) > 0 {
		table = parseLockTable(holderRows)
	}
	var unwanted, abandoned []*claimState
	var passedOn *claimState
	size := 0
	s.mu.Lock()
	if s.cause != nil {
		s.mu.Unlock()
		return
	}
	for i, cs := range x.claims {
		if err != nil {
			cs.applyError(err)
		} else {
			if cs.op == opHandOff && rows[i] == passed {
				passedOn = cs
			}
			cs.applyRow(rows[i], table, fullErr)
		}
		if cs.phase.inFlight() {
			unwanted = append(unwanted, cs)
			size += cs.size()
		} else if cs.abandoned {
			abandoned = append(abandoned, cs)
		}
	}
	if len(reservation) > 0 {
		s.quota = quota // last, since each refused try has added to it
	}
	s.mu.Unlock()
	clear(x.claims)
	if passedOn != nil {
		s.st.waiters.recordPassed(passedOn.key)
	}
	for _, cs := range abandoned {
		cs.detach()
	}
	if len(unwanted) > 0 {
		go s.undo(unwanted, size)
	}
}

// applyRow applies the server's answer for one claim. A successful try makes the claim a holder; if
// the claim was abandoned meanwhile, its release is planned at once. Unless fullErr is nil, it is the
// reason for a refusal. s.mu is held.
func (cs *claimState) applyRow(row string, table lockTable, fullErr error) {
	switch {
	case cs.phase == claimUndoing:
		cs.setPhase(claimGone)
	case cs.phase == claimReleasing:
		if row == "f" { // the session did not hold the lock
			cs.err = driver.ErrTaken
		}
		cs.settle()
	case row == "f": // the try was refused
		cs.err = fullErr
		cs.holderTTL = table.locks[cs.key].ttl
		cs.holderGranted = table.locks[cs.key].granted()
		cs.settle()
	default:
		var err error
		cs.token, cs.standby, err = parseToken(row)
		if err != nil {
			cs.applyError(err)
			return
		}
		cs.setPhase(claimHeld)
		if cs.abandoned {
			cs.planRelease()
		}
	}
}

// applyError marks the claim's lock as in doubt and settles the claim. After an error it is unknown
// whether the claim's statement took effect. s.mu is held.
func (cs *claimState) applyError(err error) {
	if cs.phase == claimTaking {
		cs.err = err
	}
	cs.inDoubt = true
	cs.settle()
}

// undo unlocks the locks that applyResults has found abandoned or in doubt. If the unlock fails, undo
// ends the session, which frees them.
func (s *session) undo(states []*claimState, size int) {
	ctx := context.Background()
	for s.enterBehind(ctx, size) != nil {
		if s.waitUntil(ctx, func() bool { return !s.isSilentLocked() }) != nil {
			return
		}
	}
	defer s.leave()
	s.mu.Lock()
	s.writeLocks(states)
	s.mu.Unlock()
	s.send(size, 0, func(s *session, x *exchange) {
		if x.err != nil {
			s.stop(classifyError(x.err))
		}
		s.applyResults(x)
	})
}
