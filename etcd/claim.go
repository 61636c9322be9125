package etcd

import (
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/etcd/internal/transport"
	"github.com/interlock-go/lock/internal/storekit/slot"
)

// claimPhase says how far a claim has come towards the lock. It decides what acquireTxn sends, and
// only handleAcquire changes it, by the first row that fits the answer:
//
//	the answer shows                                               next phase
//	the key under the lock's lease, its slot number in doubt       claimEligible
//	the key under the lock's lease                                 claimHeld
//	the key under another lease, and no claim that keeps it out    claimEligible
//	the key under another lease                                    claimQueued
//	no key, though there was one, or an epoch has changed          claimNew
//	no key, and the caller will wait or no claim keeps it out      claimJoining
//	no key                                                         unchanged
//
// A request without an answer leaves the phase as it is, so the key may exist in any phase: see
// mayExist. A release is the same in all phases.
type claimPhase uint8

const (
	claimNew      claimPhase = iota // no key is known
	claimJoining                    // no key is known, and the claim must join the queue
	claimQueued                     // the claim's key is in the queue
	claimEligible                   // the claim fits beside all earlier claims, and always will
	claimHeld                       // the claim was granted or resumed
)

// claimState is a claim's key in the queue of its name. The first claim may hold the lock, and so
// may each later claim that fits beside all earlier claims. A claim holds the lock once its key is
// attached to the lock's lease. Until then the key is attached to a short lease, so that a dead
// waiter does not block the queue for long.
//
// After a grant only a release changes the state, apart from the atomic fields. Renewals and
// Detach read its key, revision and record concurrently.
type claimState struct {
	queue, key string // every key of the queue begins with queue
	id         string // the claim's ID, if key does not contain it: it is reused, or a reader's
	reuse      keyReuse
	owner      string
	others     int // see driver.Claim
	ttl        time.Duration

	lock      *lease               // for the held lock; nil if the claim was resumed
	wait      *lease               // for the waiting key; nil if the claim never waited
	keptAlive bool                 // both leases are kept alive, from beginWait to endWait
	keepAlive *transport.KeepAlive // the lock lease's latest when the last request was built
	left      sync.Once
	abandoned sync.Once // or each retry of a denied release would move the other locks again

	phase     claimPhase
	rev       int64     // the key's create revision, which is the fencing token; 0 in claimNew and claimJoining
	attachRev int64     // the revision at which the key was attached to the lock's lease; 0 before that
	slot      int       // the slot number, if the lock is a semaphore
	granted   time.Time // when the last request to attach the key was made

	scope readScope
	ahead string           // the preceding key; for shared locks and slots see fits
	seen  int64            // the revision at which ahead was read
	watch *transport.Watch // on ahead

	late        []*transport.Request // requests that may still be carried out and create the key
	unread      bool                 // such a request may have been carried out, but its answer was not read
	lateAtGrant bool                 // late was not empty at the grant; Detach cannot read late during a release

	detached atomic.Bool  // Detach has begun, or the claim was resumed: see detach.go
	ownLease atomic.Int64 // the detached key's most recent lease; 0 if none
}

func (st *store) newClaimState(c *driver.Claim, l *lease) *claimState {
	queue := st.queueOf(c.Name)
	cs := &claimState{queue: queue, owner: c.Owner, others: c.Others, ttl: c.TTL, lock: l, scope: scopeOf(c.Others)}
	stem := cs.stem()
	keyID, reuse := st.keys.get(stem, c.ID[len(stem)-len(queue):])
	cs.key = stem + keyID
	cs.reuse = reuse
	if keyID != c.ID {
		cs.id = c.ID
	}
	return cs
}

// stem returns the start of the claim's key, which the keys of all claims of its kind share.
func (cs *claimState) stem() string {
	if cs.others == driver.Any {
		return cs.queue + readerMark
	}
	return cs.queue
}

// hasInFlight reports whether a request that creates the key may still be carried out. It moves
// the outcome of finished requests from cs.late to cs.unread, so call it before reading cs.unread.
func (cs *claimState) hasInFlight() bool {
	cs.late = slices.DeleteFunc(cs.late, func(req *transport.Request) bool {
		done := !req.InFlight()
		if done && req.Unread() {
			cs.unread = true
		}
		return done
	})
	return len(cs.late) > 0
}

// mayExist reports whether the claim's key may exist now or later.
func (cs *claimState) mayExist() bool { return cs.hasInFlight() || cs.rev != 0 || cs.unread }

// isExpired reports whether a lease that the claim's key needs has expired.
func (cs *claimState) isExpired() bool {
	if cs.lock.isExpired() {
		return true
	}
	needsWaitLease := cs.attachRev == 0 && cs.wait != nil
	return needsWaitLease && cs.wait.isExpired()
}

// leave removes the claim from its leases, once nothing of it is at the servers.
func (cs *claimState) leave() {
	cs.left.Do(func() {
		cs.endWait()
		cs.leaveLeases()
	})
}

func (cs *claimState) leaveLeases() {
	for _, l := range cs.leases() {
		l.pool.Leave(l)
	}
}

// abandonLeases lets a key expire that the user may not delete. On etcd 3.4 a user who may still
// read can renew other claims, which would keep the shared leases alive for ever.
func (cs *claimState) abandonLeases() {
	for _, l := range cs.leases() {
		l.abandon()
	}
}

func (cs *claimState) leases() []*lease {
	if cs.lock == nil {
		return nil
	}
	if cs.wait == nil {
		return []*lease{cs.lock}
	}
	return []*lease{cs.lock, cs.wait}
}

// record returns the content of the key while it holds the lock under the lease l.
func (cs *claimState) record(l clientv3.LeaseID) record {
	r := record{ttl: cs.ttl, others: cs.others, lease: l, id: cs.id, granted: cs.granted, owner: cs.owner}
	if slot.Is(cs.others) {
		r.mark = slot.Mark(cs.slot)
	}
	return r
}

// holds reports whether the claim's key kv is as the holder wrote it. The time of the grant may be
// that of an earlier request, whose answer was lost.
func (cs *claimState) holds(kv *mvccpb.KeyValue) bool {
	r := cs.record(clientv3.LeaseID(kv.Lease))
	r.granted = parseRecord(kv).granted
	return string(kv.Value) == r.String()
}

// put returns the operation that writes the claim's key under l. A waiting key's value names the
// lock's lease all the same, and contains no slot number or time.
func (cs *claimState) put(l *lease) clientv3.Op {
	r := cs.record(l.id)
	if l == cs.wait {
		r.lease = cs.lock.id
		r.mark = ""
		r.granted = time.Time{}
	}
	return clientv3.OpPut(cs.key, r.String(), clientv3.WithLease(l.id))
}

// handleError answers a claim whose request was refused or unanswered. The answer is Unknown,
// except that a Take is Gone if its key cannot exist. ErrNoSpace does not prove that: the servers
// may report it after they have carried out the request.
func (cs *claimState) handleError(c *driver.Claim, err error) {
	c.Answer = driver.Answer{Err: err}
	switch {
	case c.Op == driver.Free: // a key that is left behind expires with its lease
		for _, l := range cs.leases() {
			l.pool.Retire(l)
		}
		if errors.Is(err, rpctypes.ErrPermissionDenied) {
			cs.abandoned.Do(cs.abandonLeases)
		}
	case !cs.mayExist() && !errors.Is(err, rpctypes.ErrNoSpace):
		c.State = driver.Gone
	}
}

// forget drops the state of claims that have nothing at the servers, now or later.
func (st *store) forget(claims []*driver.Claim) {
	for _, c := range claims {
		if c.Op == driver.Free || c.State == driver.Gone {
			st.client.Pin.Release(c.Data)
		}
		denied := c.Op == driver.Take && c.State == driver.Held
		finished := c.State == driver.Gone || denied
		if cs, ok := c.Data.(*claimState); ok && finished {
			if cs.reuse == keyReusable {
				cs.reuse = keyRecycled
				stem := cs.stem()
				st.keys.put(stem, strings.Clone(cs.key[len(stem):]))
			}
			cs.leave()
			st.revokeOwnLease(cs)
			c.Data = nil
		}
	}
}
