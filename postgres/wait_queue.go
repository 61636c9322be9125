package postgres

import (
	"strconv"
	"time"

	"github.com/interlock-go/lock/driver"
)

// A blocked statement holds a snapshot, for which VACUUM and CREATE INDEX CONCURRENTLY wait.
// So a waiter blocks for one time slice after another. It first waits for a second lock, the queue
// lock, and holds that until it acquires the lock itself. The holder of the queue lock is first in
// line: it keeps its place between slices, and new readers cannot overtake it.
const (
	// slice is how long the first in line blocks at a time.
	slice = 150 * time.Millisecond
	// minRivalSlice and maxSlice bound a slice while other programs block for the lock without slices.
	minRivalSlice = 2 * time.Second
	maxSlice      = time.Minute
	// longSlice is the length above which a slice is aborted if the waiter's last claim leaves.
	longSlice = time.Second
	// The other waiters all queue again within requeueWindow after each multiple of
	// requeuePeriod on the server's clock, the oldest first, so they roughly keep their order.
	// The sum is below the default deadlock_timeout, from which log_lock_waits logs.
	requeuePeriod = 800 * time.Millisecond
	requeueWindow = 100 * time.Millisecond
	// waiterTimeout replaces the TTL of the session that is first in line, until its waiter has
	// confirmed the grant: the process may have been stopped or cut off while it waited.
	waiterTimeout = 2 * time.Second
	// freshFor is how long the first in line of a quick hand-off counts as running, so that its grant
	// needs no confirmation. It is less than slice: such a request has not timed out.
	freshFor = 100 * time.Millisecond
	// quickWait is the longest wait that counts as a quick hand-off. Such waiters do not queue
	// again with the other waiters, so with a whole requeuePeriod they could overtake them every time.
	quickWait = requeuePeriod / 2
	// quickFor is how long after a quick hand-off waiters expect the next hand-off to be quick too.
	quickFor = time.Second
)

// timeout limits a slice. If align is set, limit counts from the last multiple of align on the
// server's clock.
type timeout struct{ limit, align time.Duration }

// nextSlice returns the timeout for the lock itself if the waiter is first in line, and for the
// queue lock otherwise.
func (h *holderHistory) nextSlice(first bool) timeout {
	waited := driver.Now().Sub(h.began)
	switch {
	case !first:
		const halving = 3 * time.Second // the wait after which a waiter is in the middle of the window
		offset := time.Duration(float64(requeueWindow) * float64(halving) / float64(halving+waited))
		return timeout{limit: requeuePeriod + offset, align: requeuePeriod}
	case h.rivals: // each new slice would start behind the rivals, which hold snapshots anyway
		return timeout{limit: min(max(4*waited, minRivalSlice), maxSlice)}
	}
	return timeout{limit: slice}
}

// attempt is a waiter's stay in the server's queue. It is its session's sender throughout.
type attempt struct {
	*waiter
	s        *session
	seen     *holderHistory
	lock     *claimState   // records that the session may hold the lock
	borrowed bool          // the session is shared, so the stay is short
	first    bool          // the session holds the queue lock
	looked   bool          // the last step also looked up the holders
	fullTTL  bool          // the step that took the lock has restored the session's TTL
	answer   string        // the value for [parseToken], once the session holds the lock
	place    *driver.Claim // on a borrowed session, the queue lock that the waiter keeps afterwards
}

// acquired reports whether the server has granted the lock itself to the session.
func (a *attempt) acquired() bool { return a.answer != "" }

// run waits in the server's queue. When it returns, the lock is granted to the waiter's claims for
// the full TTL, or nothing but a.place is left at the server.
func (a *attempt) run() {
	sessionInUse := a.stay()
	if !sessionInUse {
		a.st.pool.leave(a.s)
	}
}

// stay blocks for the lock. It then grants the lock to the claims, keeps the place in the queue, or
// frees both locks. It reports whether the claims or the place go on using the session.
func (a *attempt) stay() bool {
	if a.s.enter(a.st.life) != nil {
		return false
	}
	defer a.s.leave()
	if !a.begin() {
		return false
	}
	defer a.end()
	block := a.block
	if a.borrowed {
		block = a.blockBriefly
	}
	err := block()
	if err == nil {
		if a.accept() {
			return true
		}
		if a.keepPlace() {
			return true
		}
	}
	a.cleanUp(err)
	return false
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

// keepPlace keeps the queue lock on a borrowed session, so that the waiter stays first in line when
// it goes back to polling. It reports whether there was such a lock to keep.
func (a *attempt) keepPlace() bool {
	a.s.mu.Lock()
	defer a.s.mu.Unlock()
	if !a.borrowed || !a.first || a.s.cause != nil {
		return false
	}
	cs := &claimState{s: a.s, key: queueKey(a.key), place: true}
	cs.setPhase(claimHeld)
	a.place = internalClaim(cs)
	return true
}

// begin registers the attempt with its session. It returns false if the session has ended, or if
// another claim on it uses the lock or the queue lock, which the server would grant a second time.
func (a *attempt) begin() bool {
	s := a.s
	s.mu.Lock()
	defer s.mu.Unlock()
	keysInUse := s.locks[a.key] != nil || s.locks[queueKey(a.key)] != nil
	if s.cause != nil || keysInUse {
		return false
	}
	a.lock = &claimState{s: s, key: a.key}
	a.lock.setPhase(claimTaking)
	return true
}

func (a *attempt) end() {
	a.s.mu.Lock()
	defer a.s.mu.Unlock()
	a.lock.setPhase(claimGone)
}

// blockBriefly waits once for the queue lock and once for the lock itself, on a shared session. It
// does not take the lock during a lock delay.
func (a *attempt) blockBriefly() error {
	err := a.step(timeout{limit: min(quickWait, a.ttl/4)})
	if err == nil && a.first && a.seen.delay() == 0 {
		err = a.step(timeout{limit: borrowSlice})
	}
	return err
}

// block waits on the waiter's own session until it holds the lock, no claim needs the lock any more,
// or the waiter should poll instead.
func (a *attempt) block() error {
	ws := &a.st.waiters
	ws.mu.Lock()
	holderUnknown := !a.seen.looked && len(a.seen.livenessKeys) == 0
	quick := holderUnknown && isRecent(ws.quick, quickFor)
	ws.mu.Unlock()
	var err error
	if quick {
		err = a.quickStep()
	}
	timedOut := quick && !a.acquired() // at least one slice has expired
	behind := false                    // the last step waited for the queue lock
	for err == nil && !a.acquired() && !a.isOver() {
		if timedOut && a.shouldPoll() {
			break
		}
		err = a.lookUp(behind)
		if err != nil {
			break
		}
		behind = !a.first
		err = a.step(a.seen.nextSlice(a.first))
		becameFirst := behind && a.first
		if !a.acquired() && !becameFirst {
			timedOut = true
		}
	}
	quickHandOff := a.acquired() && !timedOut && isRecent(a.seen.began, quickWait)
	if quickHandOff {
		ws.mu.Lock()
		ws.quick = driver.Now()
		ws.mu.Unlock()
	}
	return err
}

// shouldPoll reports whether the waiter should give up its session and poll: other calls need the
// session, or the waiter is queued behind a stalled waiter.
func (a *attempt) shouldPoll() bool {
	if a.st.pool.isNeeded(a.ttl) {
		return true
	}
	return !a.first && a.seen.isStalled()
}

// lookUp records the lock's current holders in a.seen, unless the last step has done so.
func (a *attempt) lookUp(behind bool) error {
	if a.looked {
		return nil
	}
	a.s.write(holders, array(a.key))
	r, err := a.s.exec(0)
	if err == nil {
		state := a.seen.update(parseLockTable(r.rowsOf(holders)), a.key, behind)
		a.recordLeft(state)
	}
	return err
}

// quickStep waits for both locks without looking up the holders. Its second request is sent while
// the lock is still held, and proves that the waiter's process is running.
func (a *attempt) quickStep() error {
	a.writeEnqueue(timeout{limit: quickWait})
	err := a.exec(quickWait)
	if err != nil || !a.first {
		return err
	}
	a.writeTake(timeout{limit: slice})
	a.s.write(confirmIfFresh, a.s.timeoutSetting(), millis(a.ttl))
	return a.exec(slice)
}

// step waits for one slice. The first in line waits for the lock itself. Any other waiter waits for
// the queue lock, and then looks up the holders.
func (a *attempt) step(t timeout) error {
	if a.first {
		a.writeTake(t)
	} else {
		a.writeEnqueue(t)
		a.s.write(holdersAfter, array(a.key)) // at once, while the previous waiter still holds the lock
	}
	if t.limit > longSlice {
		stopWatching := a.stopIfVacated()
		defer stopWatching()
	}
	return a.exec(t.limit)
}

// stopIfVacated ends the session if the last claim leaves before the returned function is
// called. There is no other safe way to abort a long statement.
func (a *attempt) stopIfVacated() func() {
	over := make(chan struct{})
	exited := make(chan struct{})
	go func() {
		defer close(exited)
		for !a.isOver() {
			select {
			case <-a.vacated:
			case <-a.done:
			case <-over:
				return
			}
		}
		a.s.stop(errClosed)
	}()
	return func() {
		close(over)
		<-exited
	}
}

// writeEnqueue writes the statements that wait for the queue lock and take it. On the waiter's own
// session they also limit the idle timeout to waiterTimeout.
func (a *attempt) writeEnqueue(t timeout) {
	key := strconv.FormatInt(queueKey(a.key), 10)
	a.writeBlock(exclusiveMode, key, t)
	idle := a.ttl
	if !a.borrowed {
		idle = min(waiterTimeout, idle)
	}
	a.s.write(becomeFirst, key, a.s.timeoutSetting(), millis(idle))
}

// mode returns the statements for the lock itself.
func (a *attempt) mode() lockMode {
	if a.shared {
		return sharedMode
	}
	mode := exclusiveMode
	if a.fenced {
		mode.take = takeFenced
	}
	return mode
}

// writeTake writes the statements that wait for the lock itself, and take it after any lock delay.
func (a *attempt) writeTake(t timeout) {
	mode := a.mode()
	key := strconv.FormatInt(a.key, 10)
	a.writeBlock(mode, key, t)
	a.s.write(mode.take, key, strconv.FormatInt(queueKey(a.key), 10),
		array(a.seen.livenessKeys...), millis(a.seen.delay()), strconv.FormatBool(a.borrowed))
}

func (a *attempt) writeBlock(mode lockMode, key string, t timeout) {
	if !a.st.noPLpgSQL.Load() {
		a.s.write(setBlockParams, key, millis(t.limit), millis(t.align))
		a.s.write(mode.blockQuietly)
	} else {
		a.s.write(mode.block, key, millis(t.limit), millis(t.align))
	}
}

// exec sends a step that blocks for up to blockTimeout, and records which locks it has taken.
func (a *attempt) exec(blockTimeout time.Duration) error {
	if a.first && !a.borrowed {
		blockTimeout += lockDelay
	}
	r, err := a.s.exec(blockTimeout)
	a.record(&r)
	inPLpgSQL := r.failedAt(exclusiveMode.blockQuietly) || r.failedAt(sharedMode.blockQuietly)
	switch {
	case isCode(r.err, lockNotAvailable) && !a.acquired(): // the slice has expired
		return nil
	case inPLpgSQL && isCode(r.err, insufficientPrivilege, undefinedObject): // PL/pgSQL is forbidden or missing
		a.st.noPLpgSQL.Store(true)
		return nil
	}
	return err
}

// record reads the reply to a step. If a later statement has failed, the session keeps the locks
// that it has taken, but changes to its settings are rolled back.
func (a *attempt) record(r *reply) {
	if r.valueOf(becomeFirst) == isFirst {
		a.first = true
	}
	if answer := r.valueOf(a.mode().take); answer != "" && answer != "f" {
		a.first = false // the same statement has freed the queue lock
		a.answer = answer
		a.fullTTL = r.err == nil && r.valueOf(confirmIfFresh) == isConfirmed
	}
	holderRows := r.rowsOf(holdersAfter)
	a.looked = r.err == nil && len(holderRows) > 0
	if a.looked {
		state := a.seen.update(parseLockTable(holderRows), a.key, true)
		a.recordLeft(state)
	}
}

// restoreTTL sets the idle timeout of a waiter's own session from waiterTimeout back to the TTL.
func (a *attempt) restoreTTL() error {
	if a.borrowed {
		return nil
	}
	a.s.write(ping, a.s.timeoutSetting(), millis(a.ttl))
	_, err := a.s.exec(0)
	return err
}

// cleanUp frees the locks that the attempt has taken, or may have taken if a step failed with
// stepErr, and restores the TTL. If any of that fails, it ends the session.
func (a *attempt) cleanUp(stepErr error) {
	if a.s.err() != nil {
		return
	}
	free := func(op lockOp, key int64) error {
		a.s.write(opStatements[op].one, strconv.FormatInt(key, 10))
		_, err := a.s.exec(0)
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
		err = free(opUnlock, queueKey(a.key))
	}
	if err == nil {
		err = a.restoreTTL()
	}
	if err != nil {
		a.s.stop(err)
	}
}
