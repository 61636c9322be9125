package postgres

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/storekit/slot"
	"github.com/interlock-go/lock/postgres/internal/pgerr"
	"github.com/interlock-go/lock/postgres/internal/pgsession"
)

// The Takes and Frees of a call go to their session in one batch: a statement for each kind of
// operation, which returns a row for each claim.

// lockOp is an operation on a lock. A batch sends its operations in this order, so unlocks come first.
type lockOp int

const (
	opUnlock lockOp = iota
	opUnlockShared
	opUnlockAllShared // however often the session has taken it
	opLeaveShared     // only checks the session, because another reader still needs the count
	opHandOff         // unlocks, and reports whether waiters were queued
	opTry
	opTryShared
	opTryFenced   // tries, with a token
	opTryVerified // likewise, on Aurora
)

// opStatements contains the statements of each lockOp. They return a row for each key: "f" if the
// try or unlock has failed. A successful try returns a value for [parseToken].
var opStatements = [...]lockStatements{
	opUnlock:          newLockStatements("unlock", unlock),
	opUnlockShared:    newLockStatements("unlock_shared", unlockShared),
	opUnlockAllShared: newLockStatements("unlock_all_shared", unlockAllShared),
	opLeaveShared:     newLockStatements("leave", "key IS NOT NULL"),
	opHandOff:         newLockStatements("pass", handOff),
	opTry:             newLockStatements("try", try),
	opTryShared:       newLockStatements("try_shared", tryShared),
	opTryFenced:       newLockStatements("fence", tryFenced(emitToken)),
	opTryVerified:     newLockStatements("fence_verified", tryFenced(emitVerifiedToken)),
}

// usesQueueKey reports whether the statements of op take the queue key as a parameter.
func (op lockOp) usesQueueKey() bool { return op > opLeaveShared }

// lockStatements contains the statements of a lockOp for one lock and for many. The server runs the
// single-lock form in half the time.
type lockStatements struct{ one, many *pgsession.Statement }

// newLockStatements builds guarded statements from the expression do, in which "key" stands for the
// key of the lock and "next" for the key of its queue lock.
func newLockStatements(name, do string) lockStatements {
	each := strings.NewReplacer("key", "$2::bigint", "next", "$3::bigint")
	lists := "unnest($2::bigint[]) AS key"
	if strings.Contains(do, "next") {
		lists = "unnest($2::bigint[], $3::bigint[]) AS q (key, next)"
	}
	return lockStatements{
		one:  pgsession.Guarded("il_"+name, "SELECT "+each.Replace(do)),
		many: pgsession.Guarded("il_"+name+"_many", "SELECT "+do+" FROM "+lists),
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
	if s.Err() != nil {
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
		awaitStandby(ctx, unreplicated)
	}
	s.publishLabels(ctx, claims)
}

// changeLocks sends statements until each claim is held or gone. That takes one round trip, unless a
// claim is blocked or must be undone.
func (s *session) changeLocks(ctx context.Context, claims []*driver.Claim) (err error) {
	numbers := s.countNumbers(claims)
	for unblocked := true; unblocked && err == nil; {
		err = s.Submit(ctx, numbers, func() func(*pgsession.Reply) { return s.writeBatch(claims) })
		if err == nil {
			unblocked, err = s.awaitClaims(ctx, claims)
		}
	}
	s.Mu.Lock()
	defer s.Mu.Unlock()
	for _, c := range claims {
		if cs := c.Data.(*claimState); !cs.phase.atServer() {
			cs.setPhase(claimGone)
		}
	}
	return err
}

// awaitClaims waits until all claims are held or gone, or until a blocked claim can proceed.
func (s *session) awaitClaims(ctx context.Context, claims []*driver.Claim) (unblocked bool, err error) {
	err = s.Await(ctx, func() bool {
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

// countNumbers returns an upper bound on the numbers in the parameters for claims.
func (s *session) countNumbers(claims []*driver.Claim) (n int) {
	s.Mu.Lock()
	defer s.Mu.Unlock()
	for _, c := range claims {
		if c.Op == driver.Take {
			n++ // for holdersIfRefused
		}
		n += c.Data.(*claimState).countNumbers()
	}
	return n
}

// countNumbers counts the claim's key, queue key, stamp and label. s.Mu is held.
func (cs *claimState) countNumbers() int { return 3 + len(cs.label) }

// batch contains the claims whose locks one round trip takes or frees. Its memory is reused.
type batch struct {
	s               *session
	claims          []*claimState // in the order of the rows
	keys, queueKeys []int64
	onReply         func(*pgsession.Reply) // apply, allocated once
}

// newBatch returns an empty batch. s.Mu is held.
func (s *session) newBatch() *batch {
	b := s.spare
	s.spare = nil
	if b == nil {
		b = &batch{s: s}
		b.onReply = b.apply
	}
	return b
}

// recycle keeps b for the next batch. s.Mu is held.
func (b *batch) recycle() {
	clear(b.claims)
	b.claims = b.claims[:0]
	b.s.spare = b
}

// writeBatch writes the statements for claims, and returns the handler of their reply, or nil if there
// are none. Only a claim in claimHeld is unlocked: otherwise an earlier Free may have unlocked its key,
// and another claim on the session may hold that key now.
func (s *session) writeBatch(claims []*driver.Claim) func(*pgsession.Reply) {
	s.Mu.Lock()
	defer s.Mu.Unlock()
	if s.Err() != nil {
		return nil
	}
	b := s.newBatch()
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
			b.claims = append(b.claims, cs)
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
			b.claims = append(b.claims, cs)
		}
	}
	if len(b.claims) == 0 {
		b.recycle()
		return nil
	}
	b.write()
	if len(tried) > 0 {
		s.Write(holdersIfRefused, tried)
	}
	return b.onReply
}

// write sorts the claims so that unlocking comes first, and writes a statement for each operation.
// s.Mu is held.
func (b *batch) write() {
	slices.SortStableFunc(b.claims, func(x, y *claimState) int { return int(x.op) - int(y.op) })
	for rest := b.claims; len(rest) > 0; rest = rest[len(b.keys):] {
		op := rest[0].op
		b.keys = b.keys[:0]
		b.queueKeys = b.queueKeys[:0]
		for _, cs := range rest {
			if cs.op != op {
				break
			}
			b.keys = append(b.keys, cs.key)
			b.queueKeys = append(b.queueKeys, cs.queueKey)
		}
		statement := opStatements[op].many
		params := []any{b.keys, b.queueKeys}
		if len(b.keys) == 1 {
			statement = opStatements[op].one
			params = []any{b.keys[0], b.queueKeys[0]}
		}
		if !op.usesQueueKey() {
			params = params[:1]
		}
		b.s.Write(statement, params...)
	}
	b.s.writeUnlockLabels(b.claims)
}

// apply applies the reply to the batch's claims, and starts to undo the locks that are abandoned or in
// doubt. An error puts every lock of the batch in doubt, because a rollback does not free session-level
// locks. A reply that arrives after the session has ended is ignored.
func (b *batch) apply(r *pgsession.Reply) {
	s := b.s
	err := pgerr.Classify(r.Err)
	reservation := r.RowsOf(reserveEntries)  // the first statement
	holderRows := r.RowsOf(holdersIfRefused) // the last statement
	rows := r.Rows[len(reservation) : len(r.Rows)-len(holderRows)]
	if err == nil && len(rows) != len(b.claims) {
		err = fmt.Errorf("unexpected reply: got %d rows, want %d", len(rows), len(b.claims))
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
	numbers := 0
	s.Mu.Lock()
	if s.Err() != nil {
		s.Mu.Unlock()
		return
	}
	for i, cs := range b.claims {
		switch {
		case err != nil:
			cs.applyError(err)
		case cs.phase == claimTaking:
			cs.applyTry(rows[i], table, fullErr)
		default:
			if cs.op == opHandOff && rows[i] == passed {
				passedOn = cs
			}
			cs.applyUnlock(rows[i])
		}
		if cs.phase.inFlight() {
			unwanted = append(unwanted, cs)
			numbers += cs.countNumbers()
		} else if cs.abandoned {
			abandoned = append(abandoned, cs)
		}
	}
	if len(reservation) > 0 {
		s.quota = quota // last, since each refused try has added to it
	}
	b.recycle()
	s.Mu.Unlock()
	if passedOn != nil {
		s.st.waiters.recordPassed(passedOn.key)
	}
	for _, cs := range abandoned {
		cs.detach()
	}
	if len(unwanted) > 0 {
		go s.undo(unwanted, numbers)
	}
}

// applyError marks the claim's lock as in doubt and settles the claim. After an error it is unknown
// whether the claim's statement took effect. s.Mu is held.
func (cs *claimState) applyError(err error) {
	if cs.phase == claimTaking {
		cs.err = err
	}
	cs.inDoubt = true
	cs.settle()
}

// undo unlocks the locks that apply has found abandoned or in doubt. If the unlock fails, undo ends the
// session, which frees them.
func (s *session) undo(claims []*claimState, numbers int) {
	b := &batch{s: s, claims: claims}
	b.onReply = b.apply
	s.Post(numbers, func() func(*pgsession.Reply) {
		s.Mu.Lock()
		defer s.Mu.Unlock()
		b.write()
		return func(r *pgsession.Reply) {
			if r.Err != nil {
				s.Stop(pgerr.Classify(r.Err))
			}
			b.apply(r)
		}
	})
}
