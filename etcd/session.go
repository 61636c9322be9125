package etcd

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/etcd/internal/transport"
	"github.com/interlock-go/lock/internal/base/clock"
	"github.com/interlock-go/lock/internal/storekit/sessionpool"
)

// lease is an etcd lease. It is shared either by held locks or by waiting keys.
type lease struct {
	sessionpool.Entry
	pool    *leases // nil if the lease is not in a pool
	id      clientv3.LeaseID
	ttl     time.Duration
	waiting atomic.Int32 // how many waiters need it kept alive

	abandoned atomic.Bool // it must expire, even if waiters need it: see abandon

	over context.Context // canceled when the lease can no longer be trusted
	end  context.CancelFunc

	renewing chan struct{}     // a semaphore: one keep-alive at a time
	made     transport.Request // copies of the request that granted it

	term        uint64                // the last raft term seen before it was granted
	outdated    atomic.Bool           // a later term was seen (see renew.go), or it was abandoned
	replacement atomic.Pointer[lease] // the lease to which its locks move once it is outdated
	replacing   chan struct{}         // a semaphore: one replacement at a time

	mu        sync.Mutex
	renewedAt driver.Instant       // when the last request that surely renewed it was sent
	keepAlive *transport.KeepAlive // the last answered keep-alive
	epoch     int64                // the revision of its epoch key; 0 if there is none
}

// leases contains one lease for each TTL in use.
type leases = sessionpool.Pool[*lease]

// slack allows for inexact timers at the servers.
const slack = 100 * time.Millisecond

// since returns when the last request that surely renewed the lease was sent.
func (l *lease) since() driver.Instant {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.renewedAt
}

func (l *lease) age() time.Duration { return driver.Now().Sub(l.since()) }

// renewed records keep-alive b as a renewal if it counts, and reports whether it does. term is the
// raft term of a later answer. A keep-alive counts only if it was answered in that same term:
// otherwise its answer may have come from a deposed leader.
func (l *lease) renewed(b *transport.KeepAlive, term uint64) bool {
	l.observeTerm(term)
	l.mu.Lock()
	defer l.mu.Unlock()
	if b == nil || b.Term != term {
		return false
	}
	if b.Sent.Sub(l.renewedAt) > 0 {
		l.renewedAt = b.Sent
	}
	return true
}

// observeTerm marks the lease as outdated if term is later than the raft term of its grant.
func (l *lease) observeTerm(term uint64) {
	if term > l.term {
		l.outdated.Store(true)
	}
}

func (l *lease) lastKeepAlive() *transport.KeepAlive {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.keepAlive
}

// isExpired reports whether the lease can no longer be trusted. Trust lasts for the TTL from the
// last confirmed renewal, less a margin. Trust never returns, even if the servers still keep the lease.
func (l *lease) isExpired() bool {
	trust := l.ttl - clock.Drift(l.ttl) - slack
	if l.age() >= trust {
		l.end()
	}
	return l.over.Err() != nil
}

// pool returns an empty pool for up to limit different TTLs at a time.
func (st *store) pool(limit int) *leases {
	p := &leases{Most: limit, Usable: st.usable, End: st.revoke}
	p.Make = func(ctx context.Context, ttl time.Duration) (*lease, error) { return st.newLease(ctx, p, ttl) }
	return p
}

// newLease grants a lease for the pool p. A lease for locks must have exactly the requested TTL.
func (st *store) newLease(ctx context.Context, p *leases, ttl time.Duration) (*lease, error) {
	forLocks := p == st.lockLeases
	if forLocks {
		if err := st.client.EnsureMarker(ctx); err != nil {
			return nil, err
		}
	}
	l, err := st.grant(ctx, ttl)
	if err != nil {
		return nil, err
	}
	if forLocks && l.ttl != ttl {
		st.revoke(l)
		return nil, fmt.Errorf("%w: TTL %v is below the cluster's minimum of %v: use %v or more",
			driver.ErrUnsupported, ttl, l.ttl, l.ttl)
	}
	// A late copy of the request can grant the lease again after its expiry or revocation, but
	// without its epoch key. So write an epoch key now: late transactions then fail on that lease.
	if l.made.InFlight() {
		err := st.bumpEpoch(ctx, l)
		tolerated := !forLocks && errors.Is(err, rpctypes.ErrPermissionDenied) // Open needs no write access
		if err != nil && !tolerated {
			st.revoke(l)
			return nil, transport.ClassifyError(err)
		}
	}
	l.pool = p
	st.bg.Go(func() { st.keepAliveLoop(l) })
	return l, nil
}

// grant requests a lease from the pinned cluster. A user's client may reach a different cluster
// with the same ID. If that is suspected, grant verifies the lease with a write under it.
func (st *store) grant(ctx context.Context, ttl time.Duration) (*lease, error) {
	for attempt := range 10 {
		l, err := st.grantOnce(ctx, ttl)
		if err != nil || !st.client.InDoubt() {
			return l, err
		}
		err = st.bumpEpoch(ctx, l)
		if err == nil || transport.IsPermanent(err) { // New needs no write access
			return l, nil
		}
		l.end()
		if !errors.Is(err, rpctypes.ErrLeaseNotFound) {
			return nil, transport.ClassifyError(err)
		}
		if attempt%2 == 1 { // shifts the round robin, which could give each grant to the same server
			st.client.Revoke(ctx, l.id)
		}
	}
	return nil, errUnsettled
}

// grantOnce requests a lease. Its age and its raft term date from before the request is sent.
func (st *store) grantOnce(ctx context.Context, ttl time.Duration) (*lease, error) {
	l := &lease{
		renewedAt: driver.Now(),
		term:      st.client.Term(),
		renewing:  make(chan struct{}, 1),
		replacing: make(chan struct{}, 1),
	}
	res, err := st.client.Grant(ctx, &l.made, ttl)
	if err != nil {
		return nil, err
	}
	l.term = min(l.term, res.Header.RaftTerm) // a restored cluster counts its terms anew
	l.id = clientv3.LeaseID(res.ID)
	l.ttl = time.Duration(res.TTL) * time.Second
	l.over, l.end = context.WithCancel(st.life)
	return l, nil
}

// maxLeaseKeys bounds the claims under one lease. The servers delete all keys of an expired
// lease in one step, and apply no other write meanwhile. For a user without the root role
// they also check the permission for every key of a lease at each write under it.
const maxLeaseKeys = 256

// usable renews the lease unless that was done a moment ago, and reports whether claims may
// use it. The transaction that follows confirms the renewal. An idle lease is not renewed
// but replaced.
func (st *store) usable(ctx context.Context, l *lease, idle bool) (bool, error) {
	fresh := l.ttl / 10
	if l.pool == st.waitLeases { // no holder relies on how long a wait lease lasts
		fresh = l.ttl / 2
	}
	switch {
	case l.isExpired(), l.pool.Live(l) > maxLeaseKeys:
		return false, nil
	case l.pool == st.lockLeases && l.outdated.Load():
		return false, nil
	case l.age() <= fresh:
		return true, nil
	case idle:
		return false, nil
	}
	// The renewal outlives ctx: callers with short deadlines would otherwise never find out
	// that a stream is silent.
	renewed := make(chan error, 1)
	st.bg.Go(func() {
		ctx, cancel := context.WithTimeout(l.over, transport.RequestTimeout)
		defer cancel()
		_, err := st.renewLease(ctx, l, driver.Now().Add(-fresh))
		renewed <- err
	})
	select {
	case err := <-renewed:
		if errors.Is(err, driver.ErrSessionEnded) {
			return false, nil
		}
		return err == nil, err
	case <-ctx.Done():
		return false, transport.ClassifyError(ctx.Err())
	}
}

// revoke revokes a lease and its replacement in the background. If that fails the lease expires,
// since it is no longer kept alive.
func (st *store) revoke(l *lease) {
	if r := l.replacement.Load(); r != nil {
		st.revoke(r)
	}
	l.end()
	st.ending.Go(func() {
		if l.pool == st.lockLeases { // if the marker was deleted, l may be the last proof of our cluster
			_ = st.client.Repin(st.open)
		}
		st.client.Revoke(st.life, l.id)
	})
}

func (st *store) revokeID(id clientv3.LeaseID) {
	st.ending.Go(func() { st.client.Revoke(st.life, id) })
}

// lose marks the lease as expired, so that no new claim uses it.
func (l *lease) lose() {
	l.end()
	if l.pool != nil {
		l.pool.Retire(l)
	}
}

// abandon lets the lease expire although other claims use it. Held locks move to a replacement at
// their next renewal, as after an election. Waiters join their queues again once it has expired.
func (l *lease) abandon() {
	l.abandoned.Store(true)
	l.current().outdated.Store(true)
}

// bumpEpoch changes the lease's epoch key. Requests that were sent earlier but arrive later then
// create no keys under the lease: see epochUnchanged.
func (st *store) bumpEpoch(ctx context.Context, l *lease) error {
	put := clientv3.OpPut(st.epochKey(l.id), "", clientv3.WithLease(l.id))
	res, err := st.txn(ctx, new(transport.Request), part{Then: []clientv3.Op{put}})
	if err == nil {
		l.observeEpoch(res.rev)
	}
	return err
}

// epochUnchanged is the condition that the lease's epoch key has not changed.
func (st *store) epochUnchanged(l *lease) clientv3.Cmp {
	l.mu.Lock()
	defer l.mu.Unlock()
	return clientv3.Compare(clientv3.ModRevision(st.epochKey(l.id)), "=", l.epoch)
}

// observeEpoch records the revision of the lease's epoch key, and reports whether it is new.
func (l *lease) observeEpoch(rev int64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	changed := rev > l.epoch
	l.epoch = max(l.epoch, rev)
	return changed
}
