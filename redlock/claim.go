package redlock

import (
	"cmp"
	"sync"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/ctxvalues"
	"github.com/interlock-go/lock/internal/stores/redisconn"
	"github.com/interlock-go/lock/redlock/internal/voters"
)

// claimState is the Data of a claim. It tracks what each server stores for the claim. Requests for
// the lock are numbered, so that a late release never frees what a later request took.
//
// Every answer of a server is recorded here, even after the call has returned. If the claim is over
// by then, or has yielded the request, the server's sweeper frees what the request took.
type claimState struct {
	st        *store
	keys      lockKeys
	shared    bool // it is a reader
	id, owner string
	arrival   int64 // when it first asked: see voters.Clocks.Now. The first to come has precedence

	values ctxvalues.Source // of the call that frees it, for the sweepers

	resumed       bool           // Resume made it, so it may be dropped without a Free
	detachedUntil driver.Instant // if resumed: when the lock was to expire on a majority

	mu        sync.Mutex
	number    int64          // of the last request
	first     int64          // the number of the first request; 0 if resumed
	wasHeld   bool           // a majority has granted the lock
	released  bool           // the lock was detached, or released and stays for MinHold
	over      bool           // Free has begun, so nothing may stay on the servers
	freed     int            // how many servers held the lock until it was freed there
	lossCheck lossCheckState // see finishRelease
	poller    redisconn.Poller
	splits    int            // consecutive requests after which no claim had a majority
	expiry    driver.Instant // when all that the servers store for the claim has expired
	nodes     []nodeState
	gone      chan struct{} // made when the claim is over, and closed when Free can be answered

	// Only acquire uses these three.
	lastRivals                    []rival // who had the lock somewhere in the last contested round
	lastContested, firstContested driver.Instant

	wakeup   chan struct{} // wakes Wait
	wakeSoon *time.Timer   // see onOffer
}

// nodeState is what a claim knows about one server.
type nodeState struct {
	// number identifies the request that took the lock on the server, which has held it ever since.
	// It is 0 if the server is not known to hold the lock. Only a server with a number is renewed.
	number  int64
	findErr error // why Resume could not learn the number; nil after a later answer

	// These fields decide what must be freed.
	yielded          int64 // the locks that requests up to this number took are given back
	inFlight         int   // how many requests for the lock have not returned yet
	lateUntil        int64 // the last deadline of an unanswered request, in ms of the server's clock, or 0
	presence         presence
	takeSinceRelease bool // a request for the lock returned after the last release request began
	freeUnanswered   bool // an opFree got no answer, but may have freed the lock

	// These fields only decide when a waiter asks again.
	subscribed bool // the subscription has been up since before the last request
	offered    bool // a message said that the lock is free for this claim

	// The sweeper's mu guards these fields. Both are set if the claim is queued again during a request.
	sweepQueued bool // the claim is in sweeper.pending
	releasing   bool // the claim is in a request of the sweeper
}

// presence says whether a server stores the claim's lock or its place in the queue. It does not
// cover requests that may still arrive: see inFlight and lateUntil.
//
//	any state → maybePresent  recordAcquire: a request took the lock or a place, or got no answer
//	any state → cleared       recordRelease: opFree was answered, or the claim has expired
//
// A server stays maybePresent after opYield, and after an opFree that a request for the lock may
// have followed. A new claim starts as untouched, and a resumed claim as maybePresent.
type presence uint8

const (
	untouched    presence = iota // no request has stored anything
	maybePresent                 // the lock or a place in the queue may be stored
	cleared                      // whatever was stored is freed or has expired
)

func (st *store) stateOf(c *driver.Claim) *claimState {
	cs, _ := c.Data.(*claimState)
	if cs == nil {
		cs = &claimState{
			st: st, keys: st.keysOf(c.Name), shared: c.Others == driver.Any, id: c.ID, owner: c.Owner,
			arrival: st.clocks.Now(), nodes: make([]nodeState, len(st.nodes)),
		}
		c.Data = cs
	}
	return cs
}

// begin records a new request to the given servers, and returns its number. Until the grant that
// is the time, so that an entry shows since when the lock is held. Later copies count on from there.
func (cs *claimState) begin(ttl time.Duration, to []int) (number int64) {
	now := cs.st.clocks.Now()
	cs.mu.Lock()
	defer cs.mu.Unlock()
	cs.number++
	if !cs.wasHeld {
		cs.number = max(cs.number, now)
		cs.first = cmp.Or(cs.first, cs.number)
	}
	cs.extendExpiry(ttl)
	select {
	case <-cs.wakeup: // this request makes a pending wake-up redundant
	default:
	}
	for _, i := range to {
		cs.nodes[i].inFlight++
		cs.nodes[i].offered = false
	}
	return cs.number
}

// extendExpiry notes that a request may make the lock live for ttl. cs.mu is held.
func (cs *claimState) extendExpiry(ttl time.Duration) {
	ttl = max(ttl, redisconn.QueueLife+offerTTL) // of a forgotten place in the queue
	end := driver.Now().Add(ttl + cs.st.roundTimeout() + cs.st.o.NodeTimeout + voters.MaxSkew)
	if end.Sub(cs.expiry) > 0 {
		cs.expiry = end
	}
}

// recordAcquire records the answer of server i to a request for the lock. enqueues says that the
// request also asked for a place in the queue. If there was no answer, the server may execute the
// request until latest. If the claim no longer wants what the request took, the sweeper frees it.
func (cs *claimState) recordAcquire(i int, number int64, enqueues bool, answer any, latest int64, err error) {
	cs.mu.Lock()
	s := &cs.nodes[i]
	s.inFlight--
	s.takeSinceRelease = true
	granted := answer == replyYes
	unanswered := err != nil && !unsent(err)
	refused := err == nil && !granted && answer != any(overtaken)
	yielded := number <= s.yielded
	switch {
	case granted:
		s.presence = maybePresent
		s.findErr = nil
		if !yielded {
			s.number = max(s.number, number)
		}
	case unanswered:
		s.presence = maybePresent
		s.lateUntil = max(s.lateUntil, latest)
	case refused:
		if enqueues {
			s.presence = maybePresent
		}
		s.findErr = nil
		if s.number < number {
			s.number = 0
		}
	}
	mustFree := cs.over && s.presence == maybePresent
	mustYield := yielded && (granted || unanswered)
	cs.finishRelease()
	cs.mu.Unlock()
	if mustFree || mustYield {
		cs.st.nodes[i].sweeper.add(cs)
	}
}

// granted notes that a majority granted the lock.
func (cs *claimState) granted() {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	cs.wasHeld = true
	cs.unlisten()
}

// remaining counts the servers that may store something for the claim. cs.mu is held.
func (cs *claimState) remaining() (n int) {
	for i := range cs.nodes {
		if s := &cs.nodes[i]; s.presence == maybePresent || s.inFlight > 0 {
			n++
		}
	}
	return n
}

// isClean reports whether no server stores anything for the claim.
func (cs *claimState) isClean() bool {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	return cs.remaining() == 0
}

// isExpired reports whether all that the servers stored for the claim has expired.
func (cs *claimState) isExpired(now driver.Instant) bool {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	return cs.expiry.Reached(now)
}
