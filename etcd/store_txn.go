package etcd

import (
	"context"
	"errors"
	"slices"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/etcd/internal/transport"
	"github.com/interlock-go/lock/internal/storekit/sessionpool"
)

// part is one claim's part of a transaction.
type part = transport.Txn

// result is the answer to a transaction.
type result struct {
	parts  []*pb.TxnResponse
	rev    int64
	term   uint64 // of raft
	copies int    // how many copies of the request were sent
}

// txn executes parts as one transaction. etcd evaluates all conditions before the first write, so two
// parts must never take the same name: both would find its queue empty. The engine guarantees that
// because Traits.SameName is unset.
func (st *store) txn(ctx context.Context, sent *transport.Request, parts ...part) (result, error) {
	res, err := st.client.Commit(ctx, sent, combine(parts))
	if err != nil {
		return result{}, err
	}
	r := result{rev: res.Header.Revision, term: res.Header.RaftTerm, copies: sent.Copies()}
	if len(parts) == 1 {
		r.parts = []*pb.TxnResponse{(*pb.TxnResponse)(res)}
		return r, nil
	}
	for _, answer := range res.Responses {
		part := answer.GetResponseTxn()
		if part == nil {
			part = &pb.TxnResponse{Succeeded: true, Responses: []*pb.ResponseOp{answer}}
		}
		r.parts = append(r.parts, part)
	}
	return r, nil
}

// combine nests parts in one transaction, in which each part keeps its own conditions.
func combine(parts []part) transport.Txn {
	if len(parts) == 1 {
		return parts[0]
	}
	ops := make([]clientv3.Op, len(parts))
	for i, p := range parts {
		singleOperation := len(p.If) == 0 && len(p.Then) == 1
		if singleOperation {
			ops[i] = p.Then[0] // costs the server less
		} else {
			ops[i] = clientv3.OpTxn(p.If, p.Then, p.Else)
		}
	}
	return transport.Txn{Then: ops}
}

// ifUnchanged carries out op unless kv was written or deleted since it was read.
func ifUnchanged(kv *mvccpb.KeyValue, op clientv3.Op) part {
	return part{If: []clientv3.Cmp{clientv3.Compare(clientv3.ModRevision(string(kv.Key)), "=", kv.ModRevision)}, Then: []clientv3.Op{op}}
}

// exchange sends the Takes and Frees of all claims in one transaction, and sets their answers. It
// returns the claims that need a further transaction at once.
func (st *store) exchange(ctx context.Context, claims []*driver.Claim) (again []*driver.Claim) {
	st.fenceInFlight(ctx, claims)
	sent := new(transport.Request)
	parts := make([]part, len(claims))
	for i, c := range claims {
		if cs := c.Data.(*claimState); c.Op == driver.Take {
			parts[i] = cs.acquireTxn(st, c, sent)
		} else {
			parts[i] = cs.releaseTxn()
		}
	}
	res, err := st.txn(ctx, sent, parts...)
	mayArriveLate := err != nil || res.copies > 1
	if mayArriveLate { // a late copy must not affect a later claim that uses the same key
		for _, c := range claims {
			c.Data.(*claimState).reuse = keySingleUse
		}
	}
	leaseNotFound := errors.Is(err, rpctypes.ErrLeaseNotFound)
	if transport.IsRefused(err) { // nothing was done, perhaps because of a single claim or lease
		cause := func(c *driver.Claim) any { return c }
		if leaseNotFound {
			cause = neededLeases
		}
		if slices.ContainsFunc(claims, func(c *driver.Claim) bool { return cause(c) != cause(claims[0]) }) {
			return st.exchangeSeparately(ctx, claims, cause, err)
		}
	}
	for i, c := range claims {
		cs := c.Data.(*claimState)
		switch {
		case leaseNotFound:
			cs.leaseNotFound()
			again = append(again, c)
		case err != nil:
			cs.handleError(c, transport.ClassifyError(err))
		case c.Op == driver.Free:
			cs.handleRelease(c, res, i)
		case cs.handleAcquire(ctx, st, c, res, i):
			again = append(again, c)
		}
	}
	return again
}

// neededLeases returns the leases that the claim's request needs.
func neededLeases(c *driver.Claim) any {
	if c.Op == driver.Free {
		return [2]*lease{}
	}
	cs := c.Data.(*claimState)
	return [2]*lease{cs.lock, cs.wait}
}

// exchangeSeparately retries a batch that was refused with the error why. Claims for which cause
// returns the same value share a transaction, so that one bad claim or lease fails no other.
func (st *store) exchangeSeparately(ctx context.Context, claims []*driver.Claim, cause func(*driver.Claim) any, why error) (again []*driver.Claim) {
	var mu sync.Mutex
	sessionpool.Each(claims, cause, func(_ any, claims []*driver.Claim) {
		more := st.exchange(ctx, claims)
		for _, c := range claims {
			freed := c.Op == driver.Free && c.State != driver.Unknown
			if freed && errors.Is(why, rpctypes.ErrNoSpace) {
				c.Err = nil // the first request may have freed it: see handleError
			}
		}
		mu.Lock()
		defer mu.Unlock()
		again = append(again, more...)
	})
	return again
}
