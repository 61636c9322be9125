package etcd

import (
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/interlock-go/lock/driver"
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
