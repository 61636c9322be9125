package etcd

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func TestTrust_SecondLockOnALease_CountsFromTheLeasesRenewal(t *testing.T) {
	t.Parallel()
	st := storeOn(t, clientOf(t, own(t).Addrs()))
	ctx := expect.Context(t)
	first, second := waitingClaim(st, "first"), waitingClaim(st, "second")
	must(t, first.Take(ctx))
	must(t, first.Renew(ctx))
	renewed := driver.Now() // the next keep-alive is due in minutes
	for _, op := range []driver.Op{driver.Take, driver.Renew} {
		if late := second.TrustedFrom(t, op).Sub(renewed); late > 0 {
			t.Errorf("operation %d counts from %v after the lease was renewed", op, late)
		}
	}
}

func TestLease_WithinTheMarginOfItsTTL_IsExpiredForGood(t *testing.T) {
	l := &lease{ttl: time.Hour, renewedAt: driver.Now().Add(-time.Hour + 30*time.Second)}
	l.over, l.end = context.WithCancel(t.Context())
	if !l.isExpired() {
		t.Error("the lease is trusted in the last hundredth of its TTL")
	}
	l.renewedAt = driver.Now()
	if !l.isExpired() {
		t.Error("a late renewal has restored trust")
	}
}

func TestRenew_KeyCannotMoveToTheNewLease_IsNotGranted(t *testing.T) {
	t.Parallel()
	var refuse atomic.Bool
	st := storeOn(t, clientOf(t, own(t).Addrs(), grpc.WithChainUnaryInterceptor(func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, next grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		if txn, _ := req.(*pb.TxnRequest); refuse.Load() && hasPut(txn) {
			return rpctypes.ErrGRPCNoSpace
		}
		return next(ctx, method, req, reply, cc, opts...)
	})))
	c := expect.Take(t, st, "n")
	c.Data.(*claimState).lock.outdated.Store(true) // as after an election
	refuse.Store(true)
	if err := c.Renew(expect.Context(t)); !errors.Is(err, driver.ErrUnavailable) {
		t.Errorf("got %v, want ErrUnavailable: the key's lease was not renewed", err)
	}
	refuse.Store(false)
	must(t, c.Renew(expect.Context(t)))
}

// Another claim may have held the lock while the key did not exist.
func TestRenew_KeyWasDeletedAndCreatedAgain_IsLost(t *testing.T) {
	t.Parallel()
	admin := clientOf(t, own(t).Addrs())
	ctx := expect.Context(t)
	c := expect.Take(t, storeOn(t, admin), "n")
	kv := firstKey(t, admin, "n")
	_, err := admin.Delete(ctx, string(kv.Key))
	must(t, err)
	_, err = admin.Put(ctx, string(kv.Key), string(kv.Value), clientv3.WithLease(clientv3.LeaseID(kv.Lease)))
	must(t, err)
	if err := c.Renew(ctx); !errors.Is(err, driver.ErrTaken) {
		t.Errorf("got %v, want ErrTaken", err)
	}
}
