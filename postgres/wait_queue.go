package postgres

import (
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/postgres/internal/pgerr"
	"github.com/interlock-go/lock/postgres/internal/pgkeys"
	"github.com/interlock-go/lock/postgres/internal/pgsession"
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

var (
	// setBlockParams passes the parameters of lockMode.block to lockMode.blockQuietly.
	setBlockParams = pgsession.Guarded("il_block_params", "SELECT left(set_config('interlock.key', $2, true) || "+setLockTimeout("$3", "$4")+", 0)")

	// becomeFirst takes the queue lock for the session, unless another session holds it. It then
	// sets the session's timeout, as [pgsession.SetTimeout] does.
	becomeFirst = pgsession.Guarded("il_become_first", "SELECT CASE WHEN pg_try_advisory_lock($2::bigint) THEN '"+isFirst+"' || left(set_config($3, $4, false), 0) END")
)

const isFirst = "first"

// setLockTimeout returns an expression that applies a [timeout], given in milliseconds.
func setLockTimeout(limit, align string) string {
	return "set_config('lock_timeout', (" + limit + "::bigint - (date_part('epoch', clock_timestamp()) * 1000)::bigint % greatest(" + align + "::bigint, 1))::text, true)"
}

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
	if a.s.Enter(a.st.life) != nil {
		return false
	}
	defer a.s.Leave()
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

// keepPlace keeps the queue lock on a borrowed session, so that the waiter stays first in line when
// it goes back to polling. It reports whether there was such a lock to keep.
func (a *attempt) keepPlace() bool {
	a.s.Mu.Lock()
	defer a.s.Mu.Unlock()
	if !a.borrowed || !a.first || a.s.Err() != nil {
		return false
	}
	cs := &claimState{s: a.s, key: pgkeys.Queue(a.key), place: true}
	cs.setPhase(claimHeld)
	a.place = internalClaim(cs)
	return true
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
	a.s.Write(holders, []int64{a.key})
	r, err := a.s.Exec(0)
	if err == nil {
		state := a.seen.update(parseLockTable(r.RowsOf(holders)), a.key, behind)
		a.recordLeft(state)
	}
	return err
}

// quickStep waits for both locks without looking up the holders, which scans the server's whole lock
// table. Its second request is sent while the lock is still held, and proves that the waiter's process is running.
func (a *attempt) quickStep() error {
	a.writeEnqueue(timeout{limit: quickWait})
	err := a.exec(quickWait)
	if err != nil || !a.first {
		return err
	}
	a.writeTake(timeout{limit: slice})
	a.s.Write(confirmIfFresh, a.s.TimeoutSetting(), a.ttl)
	return a.exec(slice)
}

// step waits for one slice. The first in line waits for the lock itself. Any other waiter waits for
// the queue lock, and then looks up the holders.
func (a *attempt) step(t timeout) error {
	if a.first {
		a.writeTake(t)
	} else {
		a.writeEnqueue(t)
		a.s.Write(holdersAfter, []int64{a.key}) // at once, while the previous waiter still holds the lock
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
		a.s.Stop(pgsession.ErrClosed)
	}()
	return func() {
		close(over)
		<-exited
	}
}

// writeEnqueue writes the statements that wait for the queue lock and take it. On the waiter's own
// session they also limit the idle timeout to waiterTimeout.
func (a *attempt) writeEnqueue(t timeout) {
	key := pgkeys.Queue(a.key)
	a.writeBlock(exclusiveMode, key, t)
	idle := a.ttl
	if !a.borrowed {
		idle = min(waiterTimeout, idle)
	}
	a.s.Write(becomeFirst, key, a.s.TimeoutSetting(), idle)
}

func (a *attempt) writeBlock(mode lockMode, key int64, t timeout) {
	if !a.st.noPLpgSQL.Load() {
		a.s.Write(setBlockParams, key, t.limit, t.align)
		a.s.Write(mode.blockQuietly)
	} else {
		a.s.Write(mode.block, key, t.limit, t.align)
	}
}

// exec sends a step that blocks for up to blockTimeout, and records which locks it has taken.
func (a *attempt) exec(blockTimeout time.Duration) error {
	if a.first && !a.borrowed {
		blockTimeout += lockDelay
	}
	r, err := a.s.Exec(blockTimeout)
	a.record(&r)
	inPLpgSQL := r.FailedAt(exclusiveMode.blockQuietly) || r.FailedAt(sharedMode.blockQuietly)
	switch {
	case pgerr.HasCode(r.Err, pgerr.LockNotAvailable) && !a.acquired(): // the slice has expired
		return nil
	case inPLpgSQL && pgerr.HasCode(r.Err, pgerr.InsufficientPrivilege, pgerr.UndefinedObject): // PL/pgSQL is forbidden or missing
		a.st.noPLpgSQL.Store(true)
		return nil
	}
	return err
}
