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

// claimState is a claim's key in the queue of its name. The first claim may have the lock, and
// so may each later one that fits beside all those before it. A claim has the lock once
// its key is attached to the lock's lease. Until then the key is attached to a lease that
// ends soon, so that a waiter that died blocks nobody for long.
//
// After a grant only a release changes it, apart from the atomic fields. Renewals and Detach
// read its key, revision and record at the same time.
type claimState struct {
	queue, key string // every key of the queue begins with queue
	id         string // the claim's, if key has another
	reusable   bool   // every request that named key was answered: see keyCache
	recycled   bool   // key may belong to a later claim
	owner      string
	others     int // see driver.Claim
	ttl        time.Duration
	lock       *lease // for the held lock; nil if it was resumed
	wait       *lease // for the waiting key; nil if it never waited
	left       sync.Once

	rev   int64            // the key's create revision, which is the token; 0 if no key is known
	got   int64            // the revision at which it got the lock; 0 if it has not
	slot  int              // its slot number, if the lock has slots
	waits bool             // whether both leases are kept alive for it
	first bool             // every claim before it, now and later, may have the lock beside it
	ahead string           // the key just before it; for shared locks and slots see fits
	seen  int64            // the revision at which ahead was read
	watch *transport.Watch // on ahead

	queues bool // it must get a place in the queue
	many   bool // the whole queue must be read: for a shared lock or slot, or if other programs have many keys there

	late      []*transport.Request // requests that may still be carried out and create the key
	unread    bool                 // such a request may have been carried out, and nobody read its answer
	keepAlive *transport.KeepAlive // the last keep-alive of the lock's lease before the last request was sent

	lateAtGrant bool         // late was not empty when it got the lock
	detached    atomic.Bool  // Detach has begun, or it was resumed: see detach.go
	ownLease    atomic.Int64 // the lease of its own that the key had last; 0 if none
}

func (st *store) newClaimState(c *driver.Claim, l *lease) *claimState {
	queue := st.queueOf(c.Name)
	keyID, reusable := st.keys.get(queue, c.ID)
	p := &claimState{queue: queue, key: queue + keyID, reusable: reusable, owner: c.Owner, others: c.Others, many: c.Others > 0, ttl: c.TTL, lock: l}
	if keyID != c.ID {
		p.id = c.ID
	}
	return p
}

// hasInFlight reports whether a request that creates the key may still be carried out.
func (p *claimState) hasInFlight() bool {
	p.late = slices.DeleteFunc(p.late, func(c *transport.Request) bool {
		done := !c.InFlight()
		p.unread = p.unread || done && c.Unread()
		return done
	})
	return len(p.late) > 0
}

// mayExist reports whether the claim's key may exist now or later.
func (p *claimState) mayExist() bool { return p.hasInFlight() || p.rev != 0 || p.unread }

// isExpired reports whether a lease that the claim's key needs has ended.
func (p *claimState) isExpired() bool {
	return p.lock.isExpired() || p.got == 0 && p.wait != nil && p.wait.isExpired()
}

// leave removes the claim from its leases, once nothing of it is at the servers.
func (p *claimState) leave() {
	p.left.Do(func() {
		p.endWait()
		p.leaveLeases()
	})
}

func (p *claimState) leaveLeases() {
	for _, l := range p.leases() {
		l.pool.Leave(l)
	}
}

func (p *claimState) leases() []*lease {
	if p.lock == nil {
		return nil
	}
	if p.wait == nil {
		return []*lease{p.lock}
	}
	return []*lease{p.lock, p.wait}
}

// record returns the content of the key while it holds the lock under the lease l.
func (p *claimState) record(l clientv3.LeaseID) record {
	r := record{ttl: p.ttl, others: p.others, lease: l, id: p.id, owner: p.owner}
	if slot.Is(p.others) {
		r.mark = slot.Mark(p.slot)
	}
	return r
}

// holds reports whether the claim's key kv is as the holder wrote it.
func (p *claimState) holds(kv *mvccpb.KeyValue) bool {
	return string(kv.Value) == p.record(clientv3.LeaseID(kv.Lease)).String()
}

// put creates the key, or attaches it to another lease.
func (p *claimState) put(l *lease) clientv3.Op {
	r := p.record(l.id)
	if l == p.wait {
		r.lease, r.mark = p.lock.id, ""
	}
	return clientv3.OpPut(p.key, r.String(), clientv3.WithLease(l.id))
}

// handleError handles a request that was refused or had no answer.
func (p *claimState) handleError(c *driver.Claim, err error) {
	c.Answer = driver.Answer{Err: err}
	switch {
	case c.Op == driver.Free: // what is left at the servers ends with the lease
		for _, l := range p.leases() {
			l.pool.Retire(l)
		}
	case !p.mayExist() && !errors.Is(err, rpctypes.ErrNoSpace): // the servers may report that after they carried out the request
		c.State = driver.Gone
	}
}

// forget drops the state of claims that have nothing at the servers, now or later.
func (st *store) forget(claims []*driver.Claim) {
	for _, c := range claims {
		if p, ok := c.Data.(*claimState); ok && (c.State == driver.Gone || c.State == driver.Held && c.Op == driver.Take) {
			if p.reusable && !p.recycled {
				p.recycled = true
				st.keys.put(p.queue, strings.Clone(p.key[len(p.queue):]))
			}
			p.leave()
			st.revokeOwnLease(p)
			c.Data = nil
		}
	}
}
