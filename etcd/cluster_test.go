package etcd

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func cluster(t *testing.T) *testserver.Etcd {
	return testserver.NeedEtcd(t, testserver.EtcdOptions{Own: true, Members: 3})
}

// The client knows only one member, and that one is cut off from the others.
func TestQuorumLost(t *testing.T) {
	t.Parallel()
	e := cluster(t)
	l := lockerOn(t, clientOf(t, e.Addrs()[:1]))
	const ttl = 6 * time.Second
	h, err := l.Acquire(expect.Context(t), "n", lock.TTL(ttl))
	must(t, err)
	waiter := acquireInBackground(t, lockerOn(t, clientOf(t, e.Addrs()[:1])), "n", lock.TTL(ttl))
	within(t, 30*time.Second, "the waiter waits", func() bool { return len(keysUnder(t, clientOf(t, e.Addrs()[:1]), "interlock/n~")) == 2 })
	for _, m := range e.Members[1:] {
		must(t, m.Pause())
	}
	select {
	case <-h.Context().Done():
	case <-time.After(ttl):
	}
	if h.Err() == nil || h.Context().Err() == nil {
		t.Fatalf("the lock is still trusted %v after the quorum went", ttl)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	if _, err := l.Acquire(ctx, "other", lock.TTL(ttl)); !errors.Is(err, lock.ErrUnavailable) {
		t.Errorf("Acquire without a quorum: %v, want ErrUnavailable", err)
	}
	cancel()
	for _, m := range e.Members[1:] {
		must(t, m.Resume())
	}
	must(t, next(t, "the waiter, once there is a quorum again", waiter).Release(t.Context()))
	h, err = l.Acquire(expect.Context(t), "other", lock.TTL(ttl))
	must(t, err)
	must(t, h.Release(t.Context()))
}

// Tokens grow over a release, an expiry and a restart of every member.
func TestTokensGrow(t *testing.T) {
	t.Parallel()
	e := cluster(t)
	last := int64(0)
	take := func(after string) *expect.Claim {
		t.Helper()
		st := storeOn(t, clientOf(t, e.Addrs()))
		var c *expect.Claim
		within(t, 30*time.Second, "a lock after "+after, func() bool {
			c = expect.NewClaim(st, "n")
			if after == "a release" { // this one is left to expire
				c.TTL = 2 * time.Second
			}
			if c.Take(t.Context()) == nil {
				return true
			}
			_ = c.Free(t.Context())
			return false
		})
		if c.Token <= last {
			t.Errorf("the token %d after %d, which was before %s", c.Token, last, after)
		}
		last = c.Token
		return c
	}
	expect.Free(t, take("the start"))
	take("a release")
	expect.Free(t, take("an expiry"))
	must(t, e.Kill())
	must(t, e.Restart())
	expect.Free(t, take("a restart of every member"))
}

// There are never more leases than TTLs in use, and none after Close.
func TestLeasesDoNotPileUp(t *testing.T) {
	t.Parallel()
	e := own(t)
	admin := clientOf(t, e.Addrs())
	l, err := New(t.Context(), clientOf(t, e.Addrs()), Options{})
	must(t, err)
	var handles []*lock.Handle
	var mu sync.Mutex
	var wg sync.WaitGroup
	for i := range 20 {
		wg.Go(func() {
			for j := range 20 {
				ctx, cancel := context.WithCancel(expect.Context(t))
				if j%3 == 0 {
					cancel() // some time during the call
				}
				h, err := l.Acquire(ctx, fmt.Sprintf("n%d-%d", i, j), lock.TTL(5*time.Minute))
				cancel()
				if err != nil {
					continue
				}
				if j%2 == 0 {
					mu.Lock()
					handles = append(handles, h)
					mu.Unlock()
				} else if err := h.Release(t.Context()); err != nil {
					t.Error(err)
				}
			}
		})
	}
	wg.Wait()
	if len(handles) < 100 {
		t.Fatalf("only %d locks are held", len(handles))
	}
	within(t, 30*time.Second, "one lease, for all that is held", func() bool { return leasesOf(t, admin) <= 1 })
	for _, h := range handles {
		must(t, h.Release(t.Context()))
	}
	must(t, l.Close())
	within(t, 30*time.Second, "no lease after Close", func() bool { return leasesOf(t, admin) == 0 })
	if left := keysUnder(t, admin, "interlock/"); len(left) > 0 {
		t.Errorf("left: %q", left)
	}
}

// One release wakes one waiter: how many try to take the lock does not depend on
// how many wait.
func TestHandOffWakesOne(t *testing.T) {
	t.Parallel()
	e := own(t)
	var asked atomic.Int32
	admin := clientOf(t, e.Addrs(), grpc.WithChainUnaryInterceptor(func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, next grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		if txn, ok := req.(*pb.TxnRequest); ok && len(txn.Compare) > 0 { // a renewal's look at its locks has no condition
			asked.Add(1)
		}
		return next(ctx, method, req, reply, cc, opts...)
	}))
	cost := func(waiters int) float64 {
		l := []lock.Locker{lockerOn(t, clientOf(t, e.Addrs())), lockerOn(t, clientOf(t, e.Addrs()))}
		name := fmt.Sprintf("n%d", waiters)
		h, err := l[0].Acquire(expect.Context(t), name, lock.TTL(time.Minute))
		must(t, err)
		ctx, stop := context.WithCancel(expect.Context(t))
		var wg sync.WaitGroup
		got := make(chan *lock.Handle)
		for range waiters {
			l := lockerOn(t, admin)
			wg.Go(func() {
				if h, err := l.Acquire(ctx, name, lock.TTL(time.Minute)); err == nil {
					got <- h
					_ = h.Release(context.WithoutCancel(ctx))
				}
			})
		}
		within(t, 20*time.Second, "all wait", func() bool { return len(keysUnder(t, admin, "interlock/"+name+"~")) == waiters+1 })
		before, began := asked.Load(), time.Now()
		must(t, h.Release(t.Context()))
		const handOffs = 10
		for range handOffs {
			next(t, "a hand-off", got)
		}
		looks := 50 * time.Since(began).Seconds() // which waiters make at the most without being woken
		after := asked.Load()
		stop()
		go func() {
			for range got {
			}
		}()
		wg.Wait()
		close(got)
		return max(float64(after-before)-looks, 0) / handOffs
	}
	few, many := cost(10), cost(60)
	t.Logf("transactions per hand-off: %.1f with 10 waiters, %.1f with 60", few, many)
	if many > 1.5*few+2 {
		t.Errorf("%.1f transactions per hand-off with 60 waiters, %.1f with 10", many, few)
	}
}

// A learner has no vote, so the doctor does not count it among the members.
func TestCheckupBesideALearner(t *testing.T) {
	t.Parallel()
	c := clientOf(t, own(t).Addrs())
	_, err := c.MemberAddAsLearner(t.Context(), []string{"http://127.0.0.1:1"})
	must(t, err)
	all, err := storeOn(t, c).Checkup(t.Context())
	must(t, err)
	if len(all) == 0 || all[0].What != "there is only one member" {
		t.Errorf("the doctor says %+v", all)
	}
}

func TestGuarantees_NumberOfMembers(t *testing.T) {
	t.Parallel()
	three := testserver.NeedEtcd(t, testserver.EtcdOptions{Members: 3}).Addrs()
	for _, c := range []struct {
		endpoints []string
		want      string
	}{
		{own(t).Addrs(), "restart, clock jump"},
		{three[:1], "restart, clock jump"},
		{three, "restart, server loss, partition, clock jump"},
	} {
		if got := lockerOn(t, clientOf(t, c.endpoints)).Guarantees().Survives.String(); got != c.want {
			t.Errorf("%v survive %s, want %s", c.endpoints, got, c.want)
		}
	}
}
