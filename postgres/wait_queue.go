package postgres

import (
	"strconv"
	"time"

	"github.com/interlock-go/lock/driver"
)

// A blocked statement holds a snapshot, for which VACUUM and CREATE INDEX CONCURRENTLY wait.
// So a waiter blocks in slices. It first waits for a second lock, the queue's, and holds
// that until it has the lock itself. So the first in line keeps its place between slices,
// and new readers cannot pass it.
const (
	// slice is how long the first in line blocks at a time.
	slice = 150 * time.Millisecond
	// maxSlice is the limit beside programs that block for the lock without slices.
	maxSlice = time.Minute
	// The other waiters all queue again within requeueWindow after each multiple of
	// requeuePeriod on the server's clock, the oldest first, so they roughly keep their order.
	// The sum is below the default deadlock_timeout, from which log_lock_waits logs.
	requeuePeriod = 800 * time.Millisecond
	requeueWindow = 100 * time.Millisecond
	// waiterTimeout replaces the TTL of the session that is first in line, until its waiter has
	// confirmed the grant: it may have been stopped or cut off while it waited.
	waiterTimeout = 2 * time.Second
	// freshFor is how long the first in line of a quick hand-off counts as running, so that its grant
	// needs no confirmation. It is less than slice: such a request has not timed out.
	freshFor = 100 * time.Millisecond
	// quickWait is the longest wait that counts as a quick hand-off. Such waiters do not queue
	// again with the others, so with a whole requeuePeriod they could overtake them every time.
	quickWait = requeuePeriod / 2
	// quickFor is for how long after a quick hand-off waiters expect another.
	quickFor = time.Second
)

// timeout limits a slice. With align, it counts from the last multiple of that on the
// server's clock.
type timeout struct{ limit, align time.Duration }

// nextSlice returns the timeout for the queue's lock, or for the lock itself.
func (h *holderHistory) nextSlice(first bool) timeout {
	waited := driver.Now().Sub(h.began)
	switch {
	case !first:
		const halving = 3 * time.Second // the wait after which a waiter is in the middle of the window
		return timeout{requeuePeriod + time.Duration(float64(requeueWindow)*float64(halving)/float64(halving+waited)), requeuePeriod}
	case h.rivals: // each new slice would start behind them, and they hold snapshots anyway
		return timeout{limit: min(max(4*waited, 2*time.Second), maxSlice)}
	}
	return timeout{limit: slice}
}

// attempt is a waiter's stay in the server's queue. It is its session's sender throughout.
type attempt struct {
	*waiter
	s        *session
	seen     *holderHistory
	lock     *claimState   // tells the session that it may have the lock
	borrowed bool          // the session is shared, so the stay is short
	first    bool          // the session has the queue's lock
	looked   bool          // the last step ended with a look at the holder
	fullTTL  bool          // the step that got the lock has restored the session's TTL
	answer   string        // if the session has the lock: the value for [parseToken]
	place    *driver.Claim // if borrowed: the queue's lock, which the waiter keeps
}

// run ends with the lock granted to the waiter's claims for the full TTL, or with nothing
// left at the server but place.
func (a *attempt) run() {
	if !a.stay() {
		a.st.pool.leave(a.s)
	}
}

// stay reports whether the lock or the place has taken over the attempt's use of the session.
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
	if err == nil && (a.accept() || a.keepPlace()) {
		return true
	}
	a.cleanUp(err)
	return false
}

// accept passes the lock on to the claims, if the session has it.
func (a *attempt) accept() bool {
	if a.answer == "" {
		return false
	}
	var err error
	a.lock.token, a.lock.standby, err = parseToken(a.answer)
	return err == nil && (a.fullTTL || a.restoreTTL() == nil) && a.finish(a.lock)
}

// keepPlace lets a waiter that goes back to polling stay first in line.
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

// begin returns false if the session has the lock: the server would grant it again.
func (a *attempt) begin() bool {
	s := a.s
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.cause != nil || s.locks[a.key] != nil || s.locks[queueKey(a.key)] != nil {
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

// blockBriefly waits once for each of the two locks, on a session that others need.
func (a *attempt) blockBriefly() error {
	err := a.step(timeout{limit: min(quickWait, a.ttl/4)})
	if err == nil && a.first && a.seen.delay() == 0 {
		err = a.step(timeout{limit: borrowSlice})
	}
	return err
}

// block waits until the waiter's own session has the lock, or is needed no longer or elsewhere.
func (a *attempt) block() error {
	ws := &a.st.waiters
	ws.mu.Lock()
	quick := !a.seen.looked && len(a.seen.livenessKeys) == 0 && isRecent(ws.quick, quickFor)
	ws.mu.Unlock()
	var err error
	if quick {
		err = a.quickStep()
	}
	timedOut := quick && a.answer == ""
	for behind := false; err == nil && a.answer == "" && !a.isOver(); {
		if timedOut && (a.st.pool.isNeeded(a.ttl) || !a.first && a.seen.isStalled()) {
			break
		}
		if err = a.lookUp(behind); err == nil {
			behind = !a.first
			err = a.step(a.seen.nextSlice(a.first))
			timedOut = timedOut || a.answer == "" && !(behind && a.first)
		}
	}
	if a.answer != "" && !timedOut && isRecent(a.seen.began, quickWait) {
		ws.mu.Lock()
		ws.quick = driver.Now()
		ws.mu.Unlock()
	}
	return err
}

func (a *attempt) lookUp(behind bool) error {
	if a.looked {
		return nil
	}
	a.s.write(holders, array(a.key))
	r, err := a.s.exec(0)
	if err == nil {
		a.recordLeft(a.seen.update(parseLockTable(r.rowsOf(holders)), a.key, behind))
	}
	return err
}

// quickStep waits for both locks without a look at the holder. Its second request is sent while the
// lock is still held, and shows that the waiter runs.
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

// step waits for one slice. The first in line waits for the lock itself. Any other waits for the
// queue's lock, and then looks at the holder.
func (a *attempt) step(t timeout) error {
	if a.first {
		a.writeTake(t)
	} else {
		a.writeEnqueue(t)
		a.s.write(holdersAfter, array(a.key)) // at once, while the waiter before still has the lock
	}
	if t.limit > time.Second {
		defer a.stopIfVacated()()
	}
	return a.exec(t.limit)
}

// stopIfVacated ends the session if the last claim leaves before the returned function is
// called. There is no other safe way to end a long statement.
func (a *attempt) stopIfVacated() func() {
	over, exited := make(chan struct{}), make(chan struct{})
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
	return func() { close(over); <-exited }
}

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

func (a *attempt) writeTake(t timeout) {
	mode, key := a.mode(), strconv.FormatInt(a.key, 10)
	a.writeBlock(mode, key, t)
	a.s.write(mode.take, key, strconv.FormatInt(queueKey(a.key), 10), array(a.seen.livenessKeys...), millis(a.seen.delay()), strconv.FormatBool(a.borrowed))
}

func (a *attempt) writeBlock(mode lockMode, key string, t timeout) {
	if !a.st.noPLpgSQL.Load() {
		a.s.write(setBlockParams, key, millis(t.limit), millis(t.align))
		a.s.write(mode.blockQuietly)
	} else {
		a.s.write(mode.block, key, millis(t.limit), millis(t.align))
	}
}

// exec sends a step that blocks for up to blockTimeout, and records what the session has got.
func (a *attempt) exec(blockTimeout time.Duration) error {
	if a.first && !a.borrowed {
		blockTimeout += lockDelay
	}
	r, err := a.s.exec(blockTimeout)
	a.record(&r)
	inPLpgSQL := r.failedAt(exclusiveMode.blockQuietly) || r.failedAt(sharedMode.blockQuietly)
	switch {
	case isCode(r.err, "55P03") && a.answer == "": // the slice is over
		return nil
	case inPLpgSQL && isCode(r.err, "42501", "42704"): // the user may not use it
		a.st.noPLpgSQL.Store(true)
		return nil
	}
	return err
}

// record reads the reply to a step. If a later statement has failed, the session keeps the locks
// that it has got, but not its settings.
func (a *attempt) record(r *reply) {
	if r.valueOf(becomeFirst) == isFirst {
		a.first = true
	}
	if answer := r.valueOf(a.mode().take); answer != "" && answer != "f" {
		a.first, a.answer = false, answer
		a.fullTTL = r.err == nil && r.valueOf(confirmIfFresh) == isConfirmed
	}
	holderRows := r.rowsOf(holdersAfter)
	a.looked = r.err == nil && len(holderRows) > 0
	if a.looked {
		a.recordLeft(a.seen.update(parseLockTable(holderRows), a.key, true))
	}
}

// restoreTTL ends the waiterTimeout of a waiter's own session.
func (a *attempt) restoreTTL() error {
	if a.borrowed {
		return nil
	}
	a.s.write(ping, a.s.timeoutSetting(), millis(a.ttl))
	_, err := a.s.exec(0)
	return err
}

// cleanUp frees what the session has got, or may have got if a step ended with stepErr.
func (a *attempt) cleanUp(stepErr error) {
	if a.s.err() != nil {
		return
	}
	free := func(do lockOp, key int64) error {
		a.s.write(opStatements[do].one, strconv.FormatInt(key, 10))
		_, err := a.s.exec(0)
		return err
	}
	var err error
	if a.answer != "" || stepErr != nil {
		do := opUnlock
		if a.shared {
			do = opUnlockShared
		}
		err = free(do, a.key)
	}
	if err == nil && (a.first || stepErr != nil) {
		err = free(opUnlock, queueKey(a.key))
	}
	if err == nil {
		err = a.restoreTTL()
	}
	if err != nil {
		a.s.stop(err)
	}
}
