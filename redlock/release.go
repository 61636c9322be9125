package redlock

import (
	"context"
	"fmt"
	"time"

	"github.com/interlock-go/lock/driver"
)

// freeLua removes only the claim's own entry, and not if a later request wrote it.
const freeLua = `
local function remove(id)
  if shared then
    dropReader(id)
    syncLock()
    offer(not shared) -- even to a writer that polls, or new readers would starve it
  else
    held = nil
    redis.call('DEL', lock)
    if not raw then -- other libraries only poll, and would starve
      offer()
    end
  end
end

local function free(id, number, final)
  local waited, own = final and dequeue(id), find(id)
  local last = parse(own or '')
  if own and last <= number and (final or last > 0) then -- an offer is not yielded
    remove(id)
    return 1
  elseif waited and shared then
    offer() -- to the readers behind it
  end
  return 0
end
`

// release hands the claims to the sweepers. It returns when each claim is freed on a majority (see
// finishRelease), or ctx is done.
func (st *store) release(ctx context.Context, claims []*driver.Claim) {
	states := make([]*claimState, len(claims))
	for k, c := range claims {
		states[k] = st.stateOf(c)
		states[k].values.Attach(ctx)
		states[k].end()
	}
	for _, n := range st.nodes {
		n.sweeper.add(states...)
	}
	for k, c := range claims {
		select {
		case <-states[k].gone:
		case <-ctx.Done():
		}
		states[k].values.Detach()
		c.Answer = states[k].freeAnswer()
		if c.State == driver.Unknown && ctx.Err() != nil {
			c.Err = ctx.Err() // the servers may be healthy
		}
	}
}

// yield gives up the locks that the requests so far have won, or will win when their
// answers come. The places in the queues stay. A claim that was granted never yields.
func (cs *claimState) yield() {
	cs.mu.Lock()
	var toSweep []int
	if !cs.wasHeld {
		for i := range cs.nodes {
			s := &cs.nodes[i]
			mayHold := s.number != 0 || s.lateUntil != 0
			if mayHold {
				s.number = 0
				toSweep = append(toSweep, i)
			}
			if mayHold || s.inFlight > 0 {
				s.yielded = cs.number
			}
		}
	}
	cs.mu.Unlock()
	for _, i := range toSweep {
		cs.st.nodes[i].sweeper.add(cs)
	}
}

// end notes that nothing of the claim may stay at the servers.
func (cs *claimState) end() {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if !cs.over {
		cs.over = true
		cs.gone = make(chan struct{})
		cs.unlisten()
		cs.finishRelease()
	}
}

// isReleased reports whether another claim can take the lock, because a majority stores nothing for
// this claim. If the lock was granted, a majority must have confirmed the release, or else every
// server that stored something. cs.mu is held.
func (cs *claimState) isReleased() bool {
	remaining := cs.remaining()
	if !cs.wasHeld || remaining == 0 {
		return len(cs.nodes)-remaining >= cs.st.quorum
	}
	confirmed := 0
	for i := range cs.nodes {
		if s := &cs.nodes[i]; s.presence == cleared && s.inFlight == 0 {
			confirmed++
		}
	}
	return confirmed >= cs.st.quorum
}

// lossCheckTimeout is how long the answer to Free waits for a server that may tell whether the lock
// was lost before its release.
const lossCheckTimeout = 20 * time.Millisecond

// lossCheckState is the state of the timer for lossCheckTimeout. It only advances, in this order.
type lossCheckState uint8

const (
	lossCheckNotStarted lossCheckState = iota
	lossCheckWaiting
	lossCheckTimedOut
)

// finishRelease closes cs.gone if the claim is over and another claim can take the lock. If it is not
// yet known whether a majority held the lock until its release, cs.gone stays open for up to
// lossCheckTimeout. cs.mu is held.
func (cs *claimState) finishRelease() {
	if !cs.over || !cs.isReleased() {
		return
	}
	lossUnknown := cs.wasHeld && cs.freed < cs.st.quorum && cs.freed+cs.remaining() >= cs.st.quorum
	if lossUnknown && cs.lossCheck != lossCheckTimedOut {
		if cs.lossCheck == lossCheckNotStarted {
			cs.lossCheck = lossCheckWaiting
			time.AfterFunc(lossCheckTimeout, func() {
				cs.mu.Lock()
				defer cs.mu.Unlock()
				cs.lossCheck = lossCheckTimedOut
				cs.finishRelease()
			})
		}
		return
	}
	select {
	case <-cs.gone:
	default:
		close(cs.gone)
	}
}

// needsRelease reports whether server i still has to free something of the claim.
func (cs *claimState) needsRelease(i int) bool {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	return !cs.over || cs.nodes[i].presence == maybePresent || cs.nodes[i].lateUntil != 0
}

// hasUnanswered reports whether server i may still carry out a request that had no answer. Only
// its clock can rule that out.
func (cs *claimState) hasUnanswered(i int) bool {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	return cs.nodes[i].lateUntil != 0
}

// pendingRelease begins a release request to server i. It returns opFree if the claim is over and
// otherwise opYield, with the number of the last request to undo.
func (cs *claimState) pendingRelease(i int) (op any, number int64) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	cs.nodes[i].takeSinceRelease = false
	if cs.over {
		return opFree, cs.number
	}
	return opYield, cs.nodes[i].yielded
}

// recordRelease records the answer of server i to the request from pendingRelease, or nil for no
// answer, and reports whether nothing is left to free. A release must be repeated until the server
// answers it after the deadline of every unanswered request for the lock, or the claim has expired.
func (cs *claimState) recordRelease(i int, op any, number int64, answer any, clock time.Duration) bool {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	s := &cs.nodes[i]
	answeredAfterDeadline := answer != nil && clock.Milliseconds() > s.lateUntil
	switch {
	case answeredAfterDeadline, cs.expiry.Reached(driver.Now()):
		s.lateUntil = 0
	case answer == nil:
		if op == opFree {
			s.freeUnanswered = true
		}
		return false
	}
	if op == opYield {
		superseded := cs.over || number != s.yielded
		return s.lateUntil == 0 && !superseded
	}
	if answer == replyYes || s.freeUnanswered {
		cs.freed++
	}
	s.freeUnanswered = false
	// The server may have executed a request for the lock after this release, even if that request
	// returned first. This is ruled out if the release freed what the claim's only request took.
	mayBeRetaken := s.takeSinceRelease && (answer == replyNo || number > cs.first)
	staysPresent := s.presence == maybePresent && mayBeRetaken
	if !staysPresent {
		s.presence = cleared
	}
	cs.finishRelease()
	return s.lateUntil == 0 && s.presence == cleared
}

// freeAnswer returns the answer to Free: Gone if isReleased, and otherwise Unknown. Gone comes with
// ErrTaken if the lock was granted, but no majority can have held it until its release.
func (cs *claimState) freeAnswer() driver.Answer {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	remaining := cs.remaining()
	switch {
	case !cs.isReleased():
		return driver.Answer{Err: fmt.Errorf("%w: %d of %d servers have not confirmed the release",
			driver.ErrUnavailable, remaining, len(cs.nodes))}
	case cs.wasHeld && cs.freed+remaining < cs.st.quorum:
		return driver.Answer{State: driver.Gone, Err: driver.ErrTaken}
	}
	return driver.Answer{State: driver.Gone}
}
