package etcd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/ttlclass"
)

// Keep-alives are not replicated. A leader that was stopped and resumes can therefore revoke
// a lease that has expired by its own clock, although its successor has renewed it. So a
// holder trusts only renewals from the raft term in which the lease was granted. After an
// election the lease is outdated, and the next renewal moves its keys to a replacement that
// no earlier leader knows. A key keeps its create revision, and with it its token.

// errElection means that a deposed leader may have confirmed a renewal.
var errElection = fmt.Errorf("%w: the cluster's leader changed during the renewal", driver.ErrUnavailable)

// renew renews each lease once, with all its locks.
func (st *store) renew(ctx context.Context, claims []*driver.Claim) {
	on := func(c *driver.Claim) *lease { return c.Data.(*place).lock }
	ttlclass.Each(claims, on, func(l *lease, claims []*driver.Claim) {
		fresh := driver.Now().Add(-l.ttl / 24) // claims that are renewed at the same time share a keep-alive
		err := errElection
		for tries := 0; errors.Is(err, errElection) && tries < 4; tries++ {
			err = st.renewLocks(ctx, l, claims, fresh)
			fresh = driver.Now()
		}
		if err == nil {
			return
		}
		for _, c := range claims {
			if c.Answer = (driver.Answer{Err: err}); errors.Is(err, driver.ErrSessionEnded) {
				c.State = driver.Gone
			}
		}
	})
}

// renewLocks makes one attempt to renew locks that were taken under the lease origin. The
// claims' answers count only if it returns nil.
func (st *store) renewLocks(ctx context.Context, origin *lease, claims []*driver.Claim, fresh driver.Instant) error {
	err := st.replaceIfOutdated(ctx, origin)
	noSpace := errors.Is(err, rpctypes.ErrNoSpace) // no key can move, so the outdated lease has to do
	if err != nil && !noSpace {
		return err
	}
	l := origin.current()
	b, err := st.renewLease(ctx, l, fresh)
	if err != nil {
		return err
	}
	if b.term > l.term && !noSpace {
		return errElection
	}
	keys, term, err := st.readKeys(ctx, claims...)
	if err != nil {
		return err
	}
	if !l.renewed(b, term) || l != origin.current() { // a key must never move to an older lease
		return errElection
	}
	var moves []part
	for i, c := range claims {
		p, kv := c.Data.(*place), keys[i]
		switch {
		case kv == nil:
			c.Answer = driver.Answer{State: driver.Gone, Err: driver.ErrTaken}
		case !p.holds(kv): // somebody else wrote to our key: see Revoke
			c.Answer = driver.Answer{State: driver.Gone, Err: driver.ErrRevoked}
		default:
			c.Answer = driver.Answer{State: driver.Granted, From: b.sent}
			if kv.Lease != int64(l.id) {
				moves = append(moves, ifUnchanged(kv, p.put(l)))
			}
		}
	}
	if len(moves) == 0 {
		return nil
	}
	res, err := st.txn(ctx, new(copies), moves...)
	if slices.ContainsFunc(res.parts, func(r *pb.TxnResponse) bool { return !r.Succeeded }) {
		return errElection
	}
	return mapped(err)
}

// ifUnchanged carries out op unless kv was written or deleted since it was read.
func ifUnchanged(kv *mvccpb.KeyValue, op clientv3.Op) part {
	return part{ifs: []clientv3.Cmp{clientv3.Compare(clientv3.ModRevision(string(kv.Key)), "=", kv.ModRevision)}, then: []clientv3.Op{op}}
}

// current returns the lease to which the locks taken under l belong now.
func (l *lease) current() *lease { return cmp.Or(l.replacement.Load(), l) }

// replaceIfOutdated grants a new replacement for origin if one is needed. The previous one is
// left to expire: locks that were not renewed yet are still attached to it.
func (st *store) replaceIfOutdated(ctx context.Context, origin *lease) error {
	select {
	case origin.replacing <- struct{}{}:
		defer func() { <-origin.replacing }()
	case <-ctx.Done():
		return mapped(ctx.Err())
	}
	old := origin.current()
	if !old.outdated.Load() && (old == origin || !old.isOver()) {
		return nil
	}
	l, err := st.grant(ctx, origin.ttl)
	if err != nil {
		return err
	}
	l.beat = &beat{sent: l.proven, term: l.term} // the grant counts as a keep-alive
	origin.replacement.Store(l)
	if old != origin {
		time.AfterFunc(2*patience, old.end) // after the renewals that still use it
	}
	return nil
}

// readKeys reads the keys of locks linearizably, and returns the raft term of the answer. A
// key that is gone, or was created anew, is nil.
func (st *store) readKeys(ctx context.Context, claims ...*driver.Claim) (keys []*mvccpb.KeyValue, term uint64, err error) {
	ops := []clientv3.Op{clientv3.OpGet(st.prefix, clientv3.WithCountOnly())} // any read will do if there is no lock
	for i, c := range claims {
		ops = append(ops[:i], clientv3.OpGet(c.Data.(*place).key))
	}
	res, err := st.txn(ctx, new(copies), part{then: ops})
	if err != nil {
		return nil, 0, mapped(err)
	}
	keys = make([]*mvccpb.KeyValue, len(claims))
	for i, c := range claims {
		if kvs := res.parts[0].Responses[i].GetResponseRange().Kvs; len(kvs) > 0 && kvs[0].CreateRevision == c.Data.(*place).rev {
			keys[i] = kvs[0]
		}
	}
	return keys, res.term, nil
}

// renewForWaiters makes one attempt to renew a lease that waiters need.
func (st *store) renewForWaiters(l *lease) {
	b, err := st.renewLease(l.over, l, driver.Now().Add(-l.ttl/24))
	if err != nil {
		return
	}
	if l.pool == st.places { // nobody relies on the leases of waiting keys
		l.renewed(b, b.term)
	} else if _, term, err := st.readKeys(l.over); err == nil {
		l.renewed(b, term)
	}
}
