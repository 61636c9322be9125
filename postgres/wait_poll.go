package postgres

import (
	"context"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/await"
	"github.com/interlock-go/lock/postgres/internal/pgkeys"
)

// A waiter without a session of its own takes the same two steps as one that blocks: the queue's
// lock, and then the lock itself. It tries them on the shared session (wait_round.go).
const (
	// The pause between two tries is maxPause, halved until it is an eighth of the time since the
	// last hand-off. It is at least minPause for the first in line, and behindPause for the others.
	maxPause    = 200 * time.Millisecond
	behindPause = maxPause / 8
	minPause    = maxPause / 64
	// maxPlaces is the number of waiters beyond which they queue only once they were overtaken.
	// Each place takes an entry of the server's lock table.
	maxPlaces = 64

	// The server gives a lock to sessions that block for it, so beside those a try never succeeds.
	// A waiter that is overtaken by them blocks too, on the shared session: for the queue's lock up
	// to quickWait, and for the lock itself up to borrowSlice. A Locker does so once in borrowInterval,
	// and until borrowFor after the last hand-off.
	borrowSlice    = 50 * time.Millisecond
	borrowInterval = 2 * quickWait
	borrowFor      = time.Minute
)

// poller is a waiter while it has no session of its own.
type poller struct {
	*waiter
	seen    *holderHistory
	place   *driver.Claim  // the queue's lock, if it is first in line
	looked  driver.Instant // when it last saw the holder
	blocked driver.Instant // since when it has always seen others block
	hurry   bool           // the next try is due at once
	yields  bool           // it has just given up a session, and leaves them to others for one round
}

// pollUntilSession returns a session for the waiter alone, and polls while there is none. It
// returns nil if the wait is over or the claims should try to take the lock.
func (p *poller) pollUntilSession() *session {
	defer p.leavePlace()
	for !p.isOver() {
		s, dialing := p.askForSession()
		if s != nil {
			return s
		}
		var try *driver.Claim
		if dialing == nil {
			try = p.nextTry()
		}
		var over bool
		if try != nil {
			over = p.tryInRound(try)
		} else {
			s, over = p.lookInRound(dialing)
		}
		if over {
			return s
		}
	}
	return nil
}

// askForSession is [sessionPool.dedicate], unless the waiter yields or would lose its place.
func (p *poller) askForSession() (s *session, dialing <-chan struct{}) {
	if p.place != nil || p.yields {
		return nil, nil
	}
	return p.st.pool.dedicate(p.ttl, p.st.waiters.count() == 1)
}

// tryInRound sends try with the next round, and reports whether polling is over.
func (p *poller) tryInRound(try *driver.Claim) (over bool) {
	r := p.joinRound(try)
	for !p.isOver() {
		select {
		case <-r.done:
			return p.handle(r, try)
		case <-p.vacated:
		case <-p.done:
		}
	}
	if !r.leave(p.waiter) { // the try may get its lock
		<-r.done
		p.st.free(try)
	}
	return true
}

// lookInRound looks at the holder with the next round, and reports whether polling is over. It
// has nothing at the server, so it leaves the round as soon as it gets a session.
func (p *poller) lookInRound(dialing <-chan struct{}) (s *session, over bool) {
	r := p.joinRound(nil)
	defer r.leave(p.waiter)
	for s == nil {
		select {
		case <-r.done:
			return nil, p.handle(r, nil)
		case <-dialing:
		case <-p.vacated:
		case <-p.done:
		}
		if p.isOver() {
			break
		}
		s, dialing = p.askForSession()
	}
	return s, true
}

// pause favours waiters that were overtaken: the next one to try gets a place that is free.
func (p *poller) pause() time.Duration {
	if p.hurry {
		return minPause
	}
	pause := maxPause
	least := minPause
	if p.place == nil {
		least = behindPause
	}
	for quiet := p.seen.sinceHandOff(); pause > least && pause > quiet/8; {
		pause /= 2
	}
	if p.place == nil {
		pause >>= min(p.seen.overtaken, 2)
	}
	return pause
}

// handle acts on the result of a round, and reports whether the wait is over. After an error,
// the claims' own try reports it.
func (p *poller) handle(r *round, try *driver.Claim) bool {
	p.hurry = false
	p.yields = false
	granted := try != nil && try.State == driver.Granted
	switch {
	case r.err != nil, try != nil && try.Err != nil:
		p.st.free(try)
		p.seen.update(lockTable{}, p.key, false) // the holder may be cut off too
		select {
		case <-time.After(max(p.seen.delay(), maxPause)):
		case <-p.st.life.Done():
		}
		return true
	case granted && !try.Data.(*claimState).place:
		return p.accept(try, r.table)
	case granted:
		p.place = try
		p.hurry = true
		p.seen.handOff = driver.Now()
	}
	if !r.looked {
		return false
	}
	state := p.seen.update(r.table, p.key, false)
	p.looked = driver.Now()
	p.recordLeft(state)
	onlyWatching := try == nil && p.place == nil
	canJoinReaders := p.shared && !state.exclusive && !state.awaited
	available := !state.held || canJoinReaders
	if onlyWatching && p.seen.delay() == 0 && available {
		return true
	}
	if p.isShutOut(state.awaited, r.table.locks[pgkeys.Queue(p.key)].awaited) {
		p.borrow()
	}
	return false
}

func (p *poller) leavePlace() {
	p.st.free(p.place)
	p.place = nil
}

// isShutOut reports whether the waiter cannot get its turn by tries. A block that is over within
// one slice does not count, or waiters that borrow would make each other borrow.
func (p *poller) isShutOut(lockAwaited, queueAwaited bool) bool {
	first := p.place != nil
	queueContended := queueAwaited && !first
	switch {
	case !lockAwaited && !queueContended:
		p.blocked = driver.Instant{}
		return false
	case p.blocked.IsZero():
		p.blocked = driver.Now()
	}
	if isRecent(p.blocked, quickWait+borrowSlice) {
		return false
	}
	if first {
		return true
	}
	return p.seen.overtaken > 1 && p.seen.sinceHandOff() < borrowFor
}

// borrow blocks on the shared session for a moment. It may get the lock, or the first place.
func (p *poller) borrow() {
	if !p.st.waiters.mayBorrow() {
		return
	}
	s := p.st.pool.ready(p.ttl)
	if s == nil {
		return
	}
	p.leavePlace()
	seen := *p.seen
	a := &attempt{waiter: p.waiter, s: s, seen: &seen, borrowed: true}
	// Neither the waiter nor Close may wait for a silent session.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(p.st.life), 2*borrowInterval)
	defer cancel()
	place, err := await.Call(ctx, func() (*driver.Claim, error) { a.run(); return a.place, nil }, p.st.free)
	if err == nil {
		*p.seen = seen
		p.place = place
		p.hurry = true
	}
}

func (ws *waiters) mayBorrow() bool {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	if isRecent(ws.borrowed, borrowInterval) {
		return false
	}
	ws.borrowed = driver.Now()
	return true
}
