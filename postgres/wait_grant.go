package postgres

import (
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/postgres/internal/pgkeys"
	"github.com/interlock-go/lock/postgres/internal/pgsession"
)

// This file turns a wait into a grant, for wait_queue.go and wait_poll.go.

var (
	exclusiveMode = newLockMode("")
	sharedMode    = newLockMode("_shared")
	takeFenced    = pgsession.Guarded("il_take_fenced", takeSQL("", emitToken))
	takeVerified  = pgsession.Guarded("il_take_verified", takeSQL("", emitVerifiedToken))

	// confirmIfFresh is [pgsession.SetTimeout], if its transaction is younger than freshFor.
	confirmIfFresh = pgsession.Guarded("il_confirm_if_fresh", "SELECT CASE WHEN clock_timestamp() < now() + interval '"+millis(freshFor)+" ms' THEN '"+
		isConfirmed+"' || left(set_config($2, $3, false), 0) END")
)

const isConfirmed = "confirmed"

// lockMode contains the statements with which a waiter acquires an exclusive or a shared lock.
//
// The server may grant a lock at the very moment of the timeout, and report the timeout only
// when it next checks for interrupts. A session-level lock would then stay behind. So a waiter
// blocks for a transaction-level lock and calls pg_sleep, which checks for interrupts. The
// next statement of the transaction takes the lock for the session.
type lockMode struct {
	block        *pgsession.Statement // its parameters are the key and the two fields of a [timeout]
	blockQuietly *pgsession.Statement // is slower, but catches the timeout, which the server would log as an error
	take         *pgsession.Statement
}

func newLockMode(suffix string) lockMode {
	return lockMode{
		block: pgsession.Guarded("il_block"+suffix, "SELECT CASE WHEN "+setLockTimeout("$3", "$4")+
			" IS NULL THEN NULL WHEN pg_advisory_xact_lock"+suffix+"($2::bigint) IS NOT NULL THEN pg_sleep(0) END"),
		blockQuietly: pgsession.Unguarded("il_block_quietly"+suffix, blockQuietlySQL(suffix)),
		take:         pgsession.Guarded("il_take"+suffix, takeSQL(suffix, "'t'")),
	}
}

func blockQuietlySQL(suffix string) string {
	return `DO $$ BEGIN
			PERFORM pg_advisory_xact_lock` + suffix + `(nullif(current_setting('interlock.key', true), '')::bigint), pg_sleep(0);
			EXCEPTION WHEN lock_not_available THEN NULL; END $$`
}

// takeSQL returns a statement that takes the lock $2 after the lock delay, frees the queue lock $3
// and returns answer. $4 and $5 are the arguments of sleepLockDelay. The statement returns "f" if the
// lock is not available. A shared session ($6) must not sleep, so there it also returns "f" if a
// holder's session has ended.
func takeSQL(suffix, answer string) string {
	return `SELECT CASE WHEN NOT pg_try_advisory_xact_lock` + suffix + `($2::bigint) THEN 'f'
		WHEN CASE WHEN $6::bool THEN ` + anyEnded("$4") + ` ELSE ` + sleepLockDelay("$4", "$5") + ` IS NULL END THEN 'f'
		WHEN pg_advisory_lock` + suffix + `($2::bigint)::text || pg_advisory_unlock($3::bigint) IS NOT NULL THEN ` + answer + ` END`
}

// begin registers the attempt with its session. It returns false if the session has ended, or if
// another claim on it uses the lock or the queue lock, which the server would grant a second time.
func (a *attempt) begin() bool {
	s := a.s
	s.Mu.Lock()
	defer s.Mu.Unlock()
	keysInUse := s.locks[a.key] != nil || s.locks[pgkeys.Queue(a.key)] != nil
	if s.Err() != nil || keysInUse {
		return false
	}
	a.lock = &claimState{s: s, key: a.key}
	a.lock.setPhase(claimTaking)
	return true
}

func (a *attempt) end() {
	a.s.Mu.Lock()
	defer a.s.Mu.Unlock()
	a.lock.setPhase(claimGone)
}

// mode returns the statements for the lock itself.
func (a *attempt) mode() lockMode {
	if a.shared {
		return sharedMode
	}
	mode := exclusiveMode
	switch {
	case a.fenced && a.s.Server.Aurora:
		mode.take = takeVerified
	case a.fenced:
		mode.take = takeFenced
	}
	return mode
}

// writeTake writes the statements that wait for the lock itself, and take it after any lock delay.
func (a *attempt) writeTake(t timeout) {
	mode := a.mode()
	key := a.key
	a.writeBlock(mode, key, t)
	a.s.Write(mode.take, key, pgkeys.Queue(a.key), a.seen.livenessKeys, a.seen.delay(), a.borrowed)
}

// record reads the reply to a step. If a later statement has failed, the session keeps the locks
// that it has taken, but changes to its settings are rolled back.
func (a *attempt) record(r *pgsession.Reply) {
	if r.ValueOf(becomeFirst) == isFirst {
		a.first = true
	}
	if answer := r.ValueOf(a.mode().take); answer != "" && answer != "f" {
		a.first = false // the same statement has freed the queue lock
		a.answer = answer
		a.fullTTL = r.Err == nil && r.ValueOf(confirmIfFresh) == isConfirmed
	}
	holderRows := r.RowsOf(holdersAfter)
	a.looked = r.Err == nil && len(holderRows) > 0
	if a.looked {
		state := a.seen.update(parseLockTable(holderRows), a.key, true)
		a.recordLeft(state)
	}
}

// accept grants the lock to the waiter's claims, and reports whether it did. The session must hold
// the lock, any token must be valid, and the server must have confirmed the session's full TTL.
func (a *attempt) accept() bool {
	if !a.acquired() {
		return false
	}
	var err error
	a.lock.token, a.lock.standby, err = parseToken(a.answer)
	if err != nil {
		return false
	}
	if !a.fullTTL {
		if err := a.restoreTTL(); err != nil {
			return false
		}
	}
	return a.finish(a.lock)
}

// restoreTTL sets the idle timeout of a waiter's own session from waiterTimeout back to the TTL.
func (a *attempt) restoreTTL() error {
	if a.borrowed {
		return nil
	}
	a.s.Write(pgsession.SetTimeout, a.s.TimeoutSetting(), a.ttl)
	_, err := a.s.Exec(0)
	return err
}

// cleanUp frees the locks that the attempt has taken, or may have taken if a step failed with
// stepErr, and restores the TTL. If any of that fails, it ends the session.
func (a *attempt) cleanUp(stepErr error) {
	if a.s.Err() != nil {
		return
	}
	free := func(op lockOp, key int64) error {
		a.s.Write(opStatements[op].one, key)
		_, err := a.s.Exec(0)
		return err
	}
	mayHoldLock := a.acquired() || stepErr != nil
	mayHoldQueueLock := a.first || stepErr != nil
	var err error
	if mayHoldLock {
		op := opUnlock
		if a.shared {
			op = opUnlockShared
		}
		err = free(op, a.key)
	}
	if err == nil && mayHoldQueueLock {
		err = free(opUnlock, pgkeys.Queue(a.key))
	}
	if err == nil {
		err = a.restoreTTL()
	}
	if err != nil {
		a.s.Stop(err)
	}
}

// nextTry returns a claim for the next step, or nil if the waiter should only look at the holder.
func (p *poller) nextTry() *driver.Claim {
	if p.place != nil && p.place.Data.(*claimState).s.Err() != nil {
		p.leavePlace()
	}
	switch {
	case p.place != nil, p.seen.isStalled():
		if p.seen.delay() == 0 {
			return internalClaim(&claimState{key: p.key, shared: p.shared, fenced: p.fenced})
		}
	case p.seen.overtaken > 0, p.st.waiters.count() <= maxPlaces:
		return internalClaim(&claimState{key: pgkeys.Queue(p.key), place: true})
	}
	return nil
}

// accept grants a lock to the claims, and reports whether the wait is over. If a previous holder's
// session has ended, it frees the lock instead and starts the lock delay.
func (p *poller) accept(won *driver.Claim, table lockTable) bool {
	if p.seen.anyEnded(table) {
		p.seen.update(lockTable{}, p.key, false)
		p.st.free(won)
		return false
	}
	p.leavePlace()
	if !p.finish(won.Data.(*claimState)) {
		p.st.free(won)
	}
	return true
}

// grant transfers the lock won to one writer, or to all waiting readers. It returns false if no claim
// is left or the session has ended. waiters.mu is held.
func (w *waiter) grant(won *claimState) bool {
	s := won.s
	entries := w.entries
	if len(entries) == 0 {
		return false
	}
	if !w.shared {
		entries = entries[:1] // two names can hash to the same key
	}
	s.Mu.Lock()
	if s.Err() != nil {
		s.Mu.Unlock()
		return false
	}
	for i, e := range entries {
		e.hold = newClaimState(s, &e.claim)
		e.hold.waited = true
		e.hold.uncounted = i > 0 // the server has counted the lock only once
		e.hold.token = won.token
		e.hold.standby = won.standby
		e.hold.setPhase(claimHeld)
	}
	won.setPhase(claimGone)
	s.Mu.Unlock()
	w.st.pool.join(s, len(entries)-1)
	return true
}
