package etcd

import (
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/etcd/internal/transport"
	"github.com/interlock-go/lock/internal/storekit/clusterpin"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// waitingClaim returns a claim whose lease needs no renewal during a test.
func waitingClaim(st *store, name string) *expect.Claim {
	c := expect.NewClaim(st, name)
	c.Queue, c.TTL = true, time.Hour
	return c
}

func TestAcquire_UncontendedAsksForNoPlace(t *testing.T) {
	t.Parallel()
	var withPlace atomic.Int32
	st := storeOn(t, clientOf(t, own(t).Addrs(), onTxn(func(txn *pb.TxnRequest) {
		if len(txn.Failure) > 0 && txn.Failure[0].GetRequestTxn() != nil {
			withPlace.Add(1)
		}
	})))
	for i := range 2 * maxUncontended { // one that was hedged may not count
		must(t, waitingClaim(st, fmt.Sprint(i)).Take(t.Context()))
	}
	before := withPlace.Load()
	last := waitingClaim(st, "free")
	must(t, last.Take(t.Context()))
	if n := withPlace.Load() - before; n > 0 {
		t.Errorf("%d transactions asked for a place in the queue", n)
	}
	waiter := waitingClaim(st, "free")
	if err := waiter.Take(t.Context()); !errors.Is(err, expect.ErrHeld) || waiter.State != driver.Queued {
		t.Errorf("the first waiter after that has the state %d: %v", waiter.State, err)
	}
}

func TestAcquire_LongWaitGrantsFullTTL(t *testing.T) {
	t.Parallel()
	e := own(t)
	holder := waitingClaim(storeOn(t, clientOf(t, e.Addrs())), "n")
	must(t, holder.Take(t.Context()))
	st := storeOn(t, clientOf(t, e.Addrs()))
	waiter := waitingClaim(st, "n")
	if err := waiter.Take(t.Context()); !errors.Is(err, expect.ErrHeld) {
		t.Fatal(err)
	}
	l := waiter.Data.(*claimState).lock
	l.mu.Lock()
	l.renewedAt = l.renewedAt.Add(-waiter.TTL / 4)
	l.mu.Unlock()
	released := driver.Now()
	must(t, holder.Free(t.Context()))
	must(t, waiter.Take(t.Context()))
	if age := released.Sub(waiter.From); age > 0 {
		t.Errorf("the grant counts from %v before the release", age)
	}
}

func TestHandleAcquire_Phases(t *testing.T) {
	const lockID, waitID, ownRev = 1, 2, 5
	key := func(rev, lease int64) []*mvccpb.KeyValue {
		return []*mvccpb.KeyValue{{Key: fmt.Appendf(nil, "n~%026d", rev), CreateRevision: rev, ModRevision: rev, Lease: lease}}
	}
	rival, waiting, holding := key(3, 9), key(ownRev, waitID), key(ownRev, lockID)
	for name, test := range map[string]struct {
		from, to          claimPhase
		others            int
		own, before       []*mvccpb.KeyValue
		queue, cut, again bool
		state             driver.State
	}{
		"a try meets a holder":            {from: claimNew, before: rival, to: claimNew, state: driver.Held},
		"a waiter meets a holder":         {from: claimNew, queue: true, before: rival, to: claimJoining, again: true},
		"a try meets foreign keys":        {from: claimNew, to: claimJoining, again: true},
		"it gets a place":                 {from: claimJoining, own: waiting, before: rival, to: claimQueued, state: driver.Queued},
		"nobody is before it":             {from: claimQueued, own: waiting, to: claimEligible, again: true, state: driver.Queued},
		"foreign keys hide the queue":     {from: claimQueued, own: waiting, cut: true, to: claimQueued, again: true, state: driver.Queued},
		"its place is deleted":            {from: claimEligible, to: claimNew, again: true},
		"a late copy gave it a new place": {from: claimEligible, own: key(7, waitID), before: key(6, 9), to: claimQueued, again: true, state: driver.Queued},
		"a copy took the lock":            {from: claimNew, own: holding, to: claimHeld, state: driver.Granted},
		"a copy took a slot":              {from: claimNew, others: 2, own: holding, to: claimEligible, again: true},
		"Take is repeated":                {from: claimHeld, own: holding, to: claimHeld, state: driver.Granted},
	} {
		cs := &claimState{phase: test.from, others: test.others, lock: &lease{id: lockID}}
		if test.from >= claimQueued {
			cs.rev = ownRev
		}
		answer := new(pb.TxnResponse)
		for _, kvs := range [][]*mvccpb.KeyValue{test.own, nil, nil, test.before, test.before} {
			read := &pb.RangeResponse{Kvs: kvs, More: test.cut}
			answer.Responses = append(answer.Responses, &pb.ResponseOp{Response: &pb.ResponseOp_ResponseRange{ResponseRange: read}})
		}
		c := &driver.Claim{Queue: test.queue}
		again := cs.handleAcquire(t.Context(), &store{client: &transport.Client{Pin: new(clusterpin.Pin)}}, c, result{parts: []*pb.TxnResponse{answer}}, 0)
		if cs.phase != test.to || again != test.again || c.State != test.state || (cs.rev != 0) != (cs.phase >= claimQueued) {
			t.Errorf("%s: phase %d, revision %d, again %t, state %d; want %+v", name, cs.phase, cs.rev, again, c.State, test)
		}
	}
}

func TestTake_AfterWaiting_TokenIsTheCreateRevision(t *testing.T) {
	t.Parallel()
	admin := clientOf(t, own(t).Addrs())
	holder := acquire(t, lockerOn(t, admin), "n")
	waiter := acquireInBackground(t, lockerOn(t, admin), "n")
	within(t, 20*time.Second, "the waiter's key", func() bool { return len(keysUnder(t, admin, "interlock/n~")) == 2 })
	must(t, holder.Release(t.Context()))
	token, _ := next(t, "the waiter", waiter).Token()
	if kv := firstKey(t, admin, "n"); int64(token) != kv.CreateRevision {
		t.Errorf("token %d, want %d", token, kv.CreateRevision)
	}
}

// An administrator deletes a waiter's key, and a late copy of the waiter's request creates it again.
func TestAcquire_KeyIsCreatedAgain_QueuesBehindLaterClaims(t *testing.T) {
	t.Parallel()
	ctx := expect.Context(t)
	admin := clientOf(t, own(t).Addrs())
	st := storeOn(t, admin)
	holder, waiter, later := waitingClaim(st, "n"), waitingClaim(st, "n"), waitingClaim(st, "n")
	queue := func(c *expect.Claim) {
		t.Helper()
		if err := c.Take(ctx); !errors.Is(err, expect.ErrHeld) || c.State != driver.Queued {
			t.Fatalf("got %v and the state %d, want a place in the queue", err, c.State)
		}
	}
	must(t, holder.Take(ctx))
	queue(waiter)
	deleted, err := admin.Delete(ctx, waiter.Data.(*claimState).key, clientv3.WithPrevKV())
	must(t, err)
	queue(later)
	kv := deleted.PrevKvs[0]
	_, err = admin.Put(ctx, string(kv.Key), string(kv.Value), clientv3.WithLease(clientv3.LeaseID(kv.Lease)))
	must(t, err)
	must(t, holder.Free(ctx))
	must(t, later.Take(ctx))
	queue(waiter)
}
