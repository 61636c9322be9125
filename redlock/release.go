package redlock

import (
	"context"
	"fmt"
	"time"

	"github.com/interlock-go/lock/driver"
)

// release lets the sweepers free the claims, and returns when nothing of them is left on a
// majority.
func (s *store) release(ctx context.Context, claims []*driver.Claim) {
	states := make([]*claimState, len(claims))
	for k, c := range claims {
		states[k] = s.stateOf(c)
		states[k].values.Attach(ctx)
		states[k].end()
	}
	for _, n := range s.nodes {
		n.sweeper.add(states...)
	}
	for k, c := range claims {
		select {
		case <-states[k].gone:
		case <-ctx.Done():
		}
		states[k].values.Detach()
		if c.Answer = states[k].freeAnswer(); c.State == driver.Unknown && ctx.Err() != nil {
			c.Err = ctx.Err() // the servers may be well
		}
	}
}

// yield gives up the locks that the requests so far have won, or will win when their
// answers come. The places in the queues stay.
func (h *claimState) yield() {
	h.mu.Lock()
	var rest []int
	if !h.wasHeld {
		for i := range h.nodes {
			s := &h.nodes[i]
			won := s.number != 0 || s.late != 0
			if won {
				s.number = 0
				rest = append(rest, i)
			}
			if won || s.inFlight > 0 {
				s.yielded = h.number
			}
		}
	}
	h.mu.Unlock()
	for _, i := range rest {
		h.s.nodes[i].sweeper.add(h)
	}
}

// end notes that nothing of the claim may stay at the servers.
func (h *claimState) end() {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !h.over {
		h.over, h.gone = true, make(chan struct{})
		h.unlisten()
		h.finishRelease()
	}
}

// isReleased reports whether another can have the lock: nothing of the claim is left on a
// majority. If the claim has had the lock, a majority must have confirmed that, or all
// servers that had it. h.mu is held.
func (h *claimState) isReleased() bool {
	rest := h.remaining()
	if !h.wasHeld || rest == 0 {
		return len(h.nodes)-rest >= h.s.quorum
	}
	clear := 0
	for i := range h.nodes {
		if s := &h.nodes[i]; s.clear && !s.left && s.inFlight == 0 {
			clear++
		}
	}
	return clear >= h.s.quorum
}

// lossCheckTimeout is how long the answer to Free waits for a server that may tell whether the lock was
// lost before.
const lossCheckTimeout = 20 * time.Millisecond

// finishRelease closes gone if the claim is over, another can have the lock, and it is known whether a
// majority had it until now. h.mu is held.
func (h *claimState) finishRelease() {
	if !h.over || !h.isReleased() {
		return
	}
	if h.wasHeld && h.freed < h.s.quorum && h.freed+h.remaining() >= h.s.quorum && !h.lossCheckOver {
		if !h.checkingLoss {
			h.checkingLoss = true
			time.AfterFunc(lossCheckTimeout, func() {
				h.mu.Lock()
				defer h.mu.Unlock()
				h.lossCheckOver = true
				h.finishRelease()
			})
		}
		return
	}
	select {
	case <-h.gone:
	default:
		close(h.gone)
	}
}

// needsRelease reports whether server i still has to free something of the claim.
func (h *claimState) needsRelease(i int) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return !h.over || h.nodes[i].left || h.nodes[i].late != 0
}

// hasUnanswered reports whether server i may still carry out a request that had no answer. Only
// its clock can rule that out.
func (h *claimState) hasUnanswered(i int) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.nodes[i].late != 0
}

// pendingRelease returns the request by which server i frees what is over or given back.
func (h *claimState) pendingRelease(i int) (op any, number int64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.nodes[i].since = false
	if h.over {
		return opFree, h.number
	}
	return opYield, h.nodes[i].yielded
}

// recordRelease enters the answer to pendingRelease, and reports whether nothing is left to free. That is
// not so while the server may still carry out a request that had no answer. If the server
// does not answer, nothing is left once the time to live has passed.
func (h *claimState) recordRelease(i int, op any, number int64, answer any, clock time.Duration) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	s := &h.nodes[i]
	switch {
	case answer != nil && clock.Milliseconds() > s.late, h.expiry.Reached(driver.Now()):
		s.late = 0
	case answer == nil:
		s.tried = s.tried || op == opFree
		return false
	}
	if op == opYield {
		return s.late == 0 && !h.over && number == s.yielded
	}
	if answer == int64(1) || s.tried {
		h.freed++
	}
	// A later request may have taken the lock since, even if its answer came before this
	// one.
	s.left, s.tried = s.left && s.since && (answer == int64(0) || number > 1), false
	s.clear = true
	h.finishRelease()
	return s.late == 0 && !s.left
}

// freeAnswer returns the answer to Free.
func (h *claimState) freeAnswer() driver.Answer {
	h.mu.Lock()
	defer h.mu.Unlock()
	rest, n := h.remaining(), len(h.nodes)
	switch {
	case !h.isReleased():
		return driver.Answer{Err: fmt.Errorf("%w: %d of %d servers have not confirmed the release", driver.ErrUnavailable, rest, n)}
	case h.wasHeld && h.freed+rest < h.s.quorum:
		return driver.Answer{State: driver.Gone, Err: driver.ErrTaken}
	}
	return driver.Answer{State: driver.Gone}
}
