package etcd

import (
	"context"
	"errors"
	"path"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/etcd/internal/transport"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// A member freezes with requests for a lease and for a lock under it, and wakes when both
// have ended. It grants the lease again, but must not grant the lock.
func TestLateCopyOfALease(t *testing.T) {
	t.Parallel()
	e := own(t)
	admin := clientOf(t, e.Addrs())
	var grant, take atomic.Bool // the next one is held back
	late := make(chan func() error, 2)
	c := clientOf(t, e.Addrs(), grpc.WithChainUnaryInterceptor(func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, next grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		txn, _ := req.(*pb.TxnRequest)
		if !(path.Base(method) == "LeaseGrant" && grant.CompareAndSwap(true, false)) && !(len(txn.GetCompare()) > 0 && take.CompareAndSwap(true, false)) {
			return next(ctx, method, req, reply, cc, opts...)
		}
		late <- func() error { return next(context.WithoutCancel(ctx), method, req, reply, cc, opts...) }
		<-ctx.Done()
		return ctx.Err()
	}))
	l, err := New(t.Context(), c, Options{})
	must(t, err)
	grant.Store(true)
	take.Store(true)
	h, err := l.Acquire(expect.Context(t), "n", lock.TTL(20*time.Second))
	must(t, err)
	must(t, h.Release(t.Context()))
	must(t, l.Close())
	must(t, (<-late)())
	_ = (<-late)() // it may be refused
	if left := keysUnder(t, admin, "interlock/n~"); len(left) > 0 {
		t.Errorf("a lock that nobody has blocks the name for its TTL: %q", left)
	}
}

// The servers fall silent after they have granted the first lease. Nobody waits for its end.
func TestNewGivesUpInTime(t *testing.T) {
	t.Parallel()
	var first atomic.Bool
	c := clientOf(t, own(t).Addrs(), grpc.WithChainUnaryInterceptor(func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, next grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		if path.Base(method) == "LeaseGrant" && !first.Swap(true) || path.Base(method) == "Txn" || path.Base(method) == "LeaseRevoke" {
			<-ctx.Done()
			return ctx.Err()
		}
		return next(ctx, method, req, reply, cc, opts...)
	}))
	const patient = 2 * time.Second
	ctx, cancel := context.WithTimeout(t.Context(), patient)
	defer cancel()
	began := time.Now()
	if _, err := New(ctx, c, Options{}); !errors.Is(err, lock.ErrUnavailable) {
		t.Errorf("without an answer: %v, want ErrUnavailable", err)
	}
	if late := time.Since(began) - patient; late > time.Second {
		t.Errorf("New returned %v after the end of its ctx", late)
	}
}

// The answer to a request comes at the moment when its caller gives up. What the request
// left at the servers is not forgotten.
func TestAnswerAtTheEndOfPatience(t *testing.T) {
	t.Parallel()
	e := own(t)
	admin := clientOf(t, e.Addrs())
	var giveUp atomic.Pointer[context.CancelFunc]
	c := clientOf(t, e.Addrs(), grpc.WithChainUnaryInterceptor(func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, next grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		err := next(ctx, method, req, reply, cc, opts...)
		if _, ok := req.(*pb.TxnRequest); ok {
			if end := giveUp.Swap(nil); end != nil {
				(*end)()
			}
		}
		return err
	}))
	st := storeOn(t, c)
	expect.Take(t, st, "first") // now there is a lease
	for i := range 100 {
		ctx, cancel := context.WithCancel(t.Context())
		claim := expect.NewClaim(st, "n")
		giveUp.Store(&cancel)
		st.Do(ctx, []*driver.Claim{&claim.Claim})
		if claim.State == driver.Gone || claim.State == driver.Held {
			if left := keysUnder(t, admin, "interlock/n~"); len(left) > 0 {
				t.Fatalf("request %d: the store says %+v, and the servers have %q", i, claim.Answer, left)
			}
		}
		if err := claim.Free(t.Context()); err != nil && !errors.Is(err, driver.ErrTaken) { // on a busy machine the request may have been kept out
			t.Fatal(err)
		}
	}
}

// If a member runs out of space during a request, it reports that only after it has carried
// out the request.
func TestNoSpaceAfterTheDeed(t *testing.T) {
	t.Parallel()
	e := own(t)
	admin := clientOf(t, e.Addrs())
	var full atomic.Bool
	c := clientOf(t, e.Addrs(), grpc.WithChainUnaryInterceptor(func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, next grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		err := next(ctx, method, req, reply, cc, opts...)
		// A hedged copy of the request for the lock that keeps the lease may still be answered.
		if txn, ok := req.(*pb.TxnRequest); ok && err == nil && !strings.Contains(txn.String(), "keeps") && full.CompareAndSwap(true, false) {
			return rpctypes.ErrGRPCNoSpace
		}
		return err
	}))
	st := storeOn(t, c)
	released, taken := expect.Take(t, st, "released"), expect.NewClaim(st, "taken")
	released.Op = driver.Free
	full.Store(true)
	st.Do(t.Context(), []*driver.Claim{&released.Claim, &taken.Claim})
	if released.Err != nil {
		t.Errorf("the release of a lock that was held: %v", released.Err)
	}
	expect.Free(t, taken)
	l := lockerOn(t, c)
	other, err := l.Acquire(expect.Context(t), "keeps the lease alive")
	must(t, err)
	full.Store(true)
	if _, err := l.TryAcquire(t.Context(), "n"); !errors.Is(err, lock.ErrUnavailable) {
		t.Errorf("without space: %v, want ErrUnavailable", err)
	}
	within(t, 20*time.Second, "nothing is left of the acquire that failed", func() bool { return len(keysUnder(t, admin, "interlock/n~")) == 0 })
	must(t, other.Release(t.Context()))
}

// spaceAlarm returns a function that activates or ends the alarm of a server whose space is
// used up.
func spaceAlarm(t *testing.T, admin *clientv3.Client) func(pb.AlarmRequest_AlarmAction) {
	t.Helper()
	members, err := admin.MemberList(t.Context())
	must(t, err)
	return func(action pb.AlarmRequest_AlarmAction) {
		_, err := pb.NewMaintenanceClient(admin.ActiveConnection()).Alarm(t.Context(), &pb.AlarmRequest{
			Action: action, MemberID: members.Members[0].ID, Alarm: pb.AlarmType_NOSPACE,
		})
		must(t, err)
	}
}

// A copy of an Acquire may still arrive. Without space it cannot be kept out, but that holds up
// neither the release of its lock nor those that share the request.
func TestReleaseWithoutSpaceBeforeALateCopy(t *testing.T) {
	t.Parallel()
	c := clientOf(t, own(t).Addrs())
	alarm := spaceAlarm(t, c)
	st := storeOn(t, c)
	one, other := expect.Take(t, st, "one"), expect.Take(t, st, "other")
	within(t, 30*time.Second, "the answers to all hedged copies", func() bool { return !other.Data.(*claimState).hasInFlight() })
	late := unansweredRequest(t, c.Endpoints())
	one.Data.(*claimState).late = []*transport.Request{late}
	one.Op, other.Op = driver.Free, driver.Free
	alarm(pb.AlarmRequest_ACTIVATE)
	st.Do(t.Context(), []*driver.Claim{&one.Claim, &other.Claim})
	if one.State != driver.Held || one.Err != nil || other.State != driver.Gone || other.Err != nil {
		t.Errorf("the releases: %+v and %+v", one.Answer, other.Answer)
	}
	if left := keysUnder(t, c, "interlock/o"); len(left) > 0 {
		t.Errorf("after the releases there is %q", left)
	}
	alarm(pb.AlarmRequest_DEACTIVATE)
	st.Do(t.Context(), []*driver.Claim{&one.Claim})
	if one.State != driver.Gone {
		t.Errorf("once there is room: %+v", one.Answer)
	}
}

// A leader that was deposed while it was frozen does not know newer leases. When it wakes
// it first reports them as missing.
func TestLeaseUnknownToADeposedLeader_Long(t *testing.T) {
	t.Parallel()
	var wakes atomic.Bool
	c := clientOf(t, own(t).Addrs(), streams(func(s grpc.ClientStream) grpc.ClientStream {
		return received{s, func(m any) {
			if res, ok := m.(*pb.LeaseKeepAliveResponse); ok && wakes.CompareAndSwap(true, false) {
				res.TTL = 0
			}
		}}
	}))
	l := lockerOn(t, c)
	h, err := l.Acquire(expect.Context(t), "n", lock.TTL(8*time.Second))
	must(t, err)
	wakes.Store(true)
	within(t, 20*time.Second, "a renewal", func() bool { return !wakes.Load() })
	select {
	case <-h.Context().Done():
		t.Fatalf("a lock that is well was lost: %v", context.Cause(h.Context()))
	case <-time.After(9 * time.Second):
	}
	must(t, h.Release(t.Context()))
}

// The next waiter checks the queue just as often if many wait behind it: its watch may be
// on a frozen member.
func TestNextInLineLooksOften(t *testing.T) {
	t.Parallel()
	c := clientOf(t, own(t).Addrs())
	st := storeOn(t, c)
	expect.Take(t, st, "n")
	waiter := expect.NewClaim(st, "n")
	waiter.Queue = true
	_ = waiter.Take(t.Context())
	leased, err := c.Grant(t.Context(), 60)
	must(t, err)
	var puts []clientv3.Op
	for i := range 150 {
		puts = append(puts, clientv3.OpPut("interlock/n~"+strings.Repeat(string(rune('A'+i%26)), 25)+string(rune('A'+i/26)), "60000 0 x", clientv3.WithLease(leased.ID)))
	}
	for _, batch := range [][]clientv3.Op{puts[:75], puts[75:]} {
		_, err := c.Txn(t.Context()).Then(batch...).Commit()
		must(t, err)
	}
	if err := waiter.Take(t.Context()); !errors.Is(err, expect.ErrHeld) {
		t.Fatal(err)
	}
	if waiter.Again > pollInterval {
		t.Errorf("with 150 behind it, who is next looks after %v", waiter.Again)
	}
	expect.Free(t, waiter)
}

// The servers grant 5 s at least. The answer that says so is lost, and a copy of the request
// is told that the lease exists.
func TestShortestLeaseFromACopy(t *testing.T) {
	t.Parallel()
	e := testserver.NeedEtcd(t, testserver.EtcdOptions{Own: true, Args: []string{"--heartbeat-interval=300", "--election-timeout=3000"}})
	var first atomic.Bool
	first.Store(true)
	c := clientOf(t, e.Addrs(), grpc.WithChainUnaryInterceptor(func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, next grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		err := next(ctx, method, req, reply, cc, opts...)
		if path.Base(method) == "LeaseGrant" && first.CompareAndSwap(true, false) {
			<-ctx.Done()
			return ctx.Err()
		}
		return err
	}))
	if st := storeOn(t, c); st.minTTL != 5*time.Second {
		t.Errorf("the shortest TTL is said to be %v", st.minTTL)
	}
}

// etcd's grpc-proxy answers some keep-alives with the time that is left, and renews nothing.
func TestKeepAliveThatRenewsNothing(t *testing.T) {
	t.Parallel()
	c := clientOf(t, own(t).Addrs(), grpc.WithChainStreamInterceptor(func(ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string, next grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
		s, err := next(ctx, desc, cc, method, opts...)
		return aged{s}, err
	}))
	h, err := lockerOn(t, c).Acquire(expect.Context(t), "n", lock.TTL(3*time.Second))
	must(t, err)
	select {
	case <-h.Context().Done():
	case <-time.After(4 * time.Second):
		if h.Err() == nil {
			t.Error("the lock is trusted for longer than its lease lives")
		}
	}
}

type aged struct{ grpc.ClientStream }

func (a aged) RecvMsg(m any) error {
	err := a.ClientStream.RecvMsg(m)
	if res, ok := m.(*pb.LeaseKeepAliveResponse); ok {
		res.TTL = 1
	}
	return err
}
