package redlock

import (
	"sync"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/ctxvalues"
	"github.com/interlock-go/lock/internal/storekit/redisconn"
)

// claimState is the Data of a claim: what each server has of it. Each request for the lock has a
// number, so that a late release never frees what a later request took.
//
// Every answer of a server is entered here, even if nobody waits for it any more. The
// server's sweeper then frees what is over or given back.
type claimState struct {
	s         *store
	keys      lockKeys
	shared    bool // it is a reader
	id, owner string
	arrival   int64 // when it first asked: see clocks.now. The first to come has precedence

	values ctxvalues.Source // of the call that frees it, for the sweepers

	resumed       bool           // Resume made it, so it may be dropped without a Free
	detachedUntil driver.Instant // if resumed: when the lock was to expire on a majority

	mu            sync.Mutex
	number        int64          // of the last request
	wasHeld       bool           // a majority has given the lock
	released      bool           // it was detached, or released and stays for MinHold
	over          bool           // nothing may stay at the servers
	freed         int            // how many servers had the lock until it was freed there
	checkingLoss  bool           // it waits for a server that may say whether the lock was lost
	lossCheckOver bool           // that took too long
	splits        int            // requests in a row after which nobody had a majority
	expiry        driver.Instant // all that the servers have of it has run out by then
	nodes         []nodeState
	gone          chan struct{} // made when it is over, and closed when Free can be answered

	// Only acquire uses these three.
	lastRivals                    []rival // who had the lock somewhere in the last contested round
	lastContested, firstContested driver.Instant

	wakeup   chan struct{} // wakes Wait
	wakeSoon *time.Timer   // see onOffer
}

// nodeState is what one server has of a claim.
type nodeState struct {
	number     int64 // of the request that took the lock there, if it has been there ever since; 0 if it is not there, as far as we know
	yielded    int64 // what requests up to this number took is given back
	inFlight   int   // how many requests have no answer yet
	late       int64 // the server may carry out a request without an answer until then, in ms of its clock
	findErr    error // why Resume could not learn whether the lock is there; nil after a later answer
	left       bool  // the lock or a place in the queue may be there
	since      bool  // an answer came after the last request to free something
	tried      bool  // the server may have freed the lock without an answer
	subscribed bool  // the subscription has been up since before the last request
	offered    bool  // a message said that the lock is free for this claim
	clear      bool  // the server said that nothing is there
	swept      bool  // it is in the sweeper's list; guarded by the sweeper's mu
	releasing  bool  // it is in a request of the sweeper; guarded likewise
}

func (s *store) stateOf(c *driver.Claim) *claimState {
	h, _ := c.Data.(*claimState)
	if h == nil {
		h = &claimState{
			s: s, keys: s.keysOf(c.Name), shared: c.Others == driver.Any, id: c.ID, owner: c.Owner,
			arrival: s.clocks.now(), nodes: make([]nodeState, len(s.nodes)),
		}
		c.Data = h
	}
	return h
}

// begin counts a new request to the given servers, and returns its number.
func (h *claimState) begin(ttl time.Duration, to []int) (number int64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.number++
	h.extendExpiry(ttl)
	select {
	case <-h.wakeup: // this request makes a pending wake-up redundant
	default:
	}
	for _, i := range to {
		h.nodes[i].inFlight++
		h.nodes[i].offered = false
	}
	return h.number
}

// extendExpiry notes that a request may make the lock live for ttl. h.mu is held.
func (h *claimState) extendExpiry(ttl time.Duration) {
	ttl = max(ttl, redisconn.QueueLife+offerTTL) // of a forgotten place in the queue
	if end := driver.Now().Add(ttl + h.s.roundTimeout() + h.s.o.NodeTimeout + clocksApart); end.Sub(h.expiry) > 0 {
		h.expiry = end
	}
}

// recordAcquire enters the answer of a server to a request for the lock, or for a place in its
// queue. latest is until when the server may still carry out the request, if there was no
// answer. If the claim no longer wants what it got, the sweeper frees it.
func (h *claimState) recordAcquire(i int, number int64, place bool, answer any, latest int64, err error) {
	h.mu.Lock()
	s := &h.nodes[i]
	s.inFlight--
	s.since = true
	granted, lost := answer == int64(1), err != nil && !unsent(err)
	switch {
	case granted:
		s.left, s.findErr = true, nil
		if number > s.yielded {
			s.number = max(s.number, number)
		}
	case lost:
		s.left, s.late = true, max(s.late, latest)
	case err == nil && answer != any(overtaken):
		s.left, s.findErr = s.left || place, nil
		if s.number < number {
			s.number = 0
		}
	}
	rest := s.left && h.over || (granted || lost) && number <= s.yielded
	h.finishRelease()
	h.mu.Unlock()
	if rest {
		h.s.nodes[i].sweeper.add(h)
	}
}

// granted notes that a majority gave the lock.
func (h *claimState) granted() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.wasHeld = true
	h.unlisten()
}

// remaining counts the servers that have something of the claim, or may have. h.mu is held.
func (h *claimState) remaining() (n int) {
	for i := range h.nodes {
		if s := &h.nodes[i]; s.left || s.inFlight > 0 {
			n++
		}
	}
	return n
}

// isClean reports whether no server has anything of the claim.
func (h *claimState) isClean() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.remaining() == 0
}

// isExpired reports whether all that the servers had of the claim has run out.
func (h *claimState) isExpired(now driver.Instant) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.expiry.Reached(now)
}
