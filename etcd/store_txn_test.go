package etcd

import (
	"context"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func TestTryAcquire_ReaderAndWriterAtOnce_OnlyOneHolds(t *testing.T) {
	t.Parallel()
	l := lockerOn(t, clientOf(t, own(t).Addrs()))
	var holders [50]atomic.Int32
	var wg sync.WaitGroup
	for i := range holders {
		for _, opts := range [][]lock.Option{nil, {lock.Shared()}} {
			wg.Go(func() {
				if _, err := l.TryAcquire(t.Context(), strconv.Itoa(i), opts...); err == nil {
					holders[i].Add(1)
				}
			})
		}
	}
	wg.Wait()
	var names [3]int // by their number of holders
	for i := range holders {
		names[holders[i].Load()]++
	}
	if names[2] > 0 || names[1] == 0 {
		t.Errorf("%d names have a reader beside a writer, and %d have one holder", names[2], names[1])
	}
}

func TestFree_CopyOfTheRequestIsInFlight_KeyIsNotReused(t *testing.T) {
	t.Parallel()
	var delayNext atomic.Bool
	st := storeOn(t, clientOf(t, own(t).Addrs(), grpc.WithChainUnaryInterceptor(func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, next grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		if txn, ok := req.(*pb.TxnRequest); ok && deletes(txn) && delayNext.CompareAndSwap(true, false) {
			<-ctx.Done()
			return ctx.Err()
		}
		return next(ctx, method, req, reply, cc, opts...)
	})))
	for range reuseAfter {
		st.keys.get(st.queueOf("n"), "")
	}
	c := expect.Take(t, st, "n")
	delayNext.Store(true)
	expect.Free(t, c)
	if key := c.Data.(*claimState).key; key == expect.Take(t, st, "n").Data.(*claimState).key {
		t.Errorf("the next claim uses %s too", key)
	}
}
