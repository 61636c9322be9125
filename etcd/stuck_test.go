package etcd

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/peer"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// streamAt notes which member last said something on a stream of the method.
func streamAt(method string, at *atomic.Pointer[string]) grpc.DialOption {
	return grpc.WithChainStreamInterceptor(func(ctx context.Context, d *grpc.StreamDesc, cc *grpc.ClientConn, m string, next grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
		s, err := next(ctx, d, cc, m, opts...)
		if err != nil || path.Base(m) != method {
			return s, err
		}
		return received{s, func(any) {
			if p, ok := peer.FromContext(s.Context()); ok {
				addr := p.Addr.String()
				at.Store(&addr)
			}
		}}, nil
	})
}

// freeze stops the member at an address until thaw, or the end of the test: its
// connections stay, and say nothing any more.
func freeze(t *testing.T, e *testserver.Etcd, addr string) (thaw func()) {
	t.Helper()
	for _, m := range e.Members {
		if m.Addr() == addr {
			must(t, m.Pause())
			thaw = sync.OnceFunc(func() { must(t, m.Resume()) })
			t.Cleanup(thaw)
			return thaw
		}
	}
	t.Fatalf("no member is at %s", addr)
	return nil
}

// The member that answers a lock's renewals freezes. The lock is still renewed, even with
// a long TTL and a client that sends no pings.
func TestRenewalWithAFrozenMember_Long(t *testing.T) {
	t.Parallel()
	e := cluster(t)
	for _, ttl := range []time.Duration{12 * time.Second, time.Hour} {
		var at atomic.Pointer[string]
		h, err := lockerOn(t, clientOf(t, e.Addrs(), streamAt("LeaseKeepAlive", &at))).Acquire(expect.Context(t), "n", lock.TTL(ttl))
		must(t, err)
		must(t, h.Extend(t.Context(), ttl))
		thaw := freeze(t, e, *at.Load())
		for range 3 {
			within(t, 30*time.Second, "a renewal", func() bool { return h.Extend(t.Context(), ttl) == nil })
		}
		thaw()
		// The servers may choose a leader meanwhile.
		within(t, 30*time.Second, "the release", func() bool { return h.Release(t.Context()) == nil })
	}
}

// The member with a waiter's watch freezes. The client is the user's own, and sends no
// pings.
func TestWatchOnAFrozenMember(t *testing.T) {
	t.Parallel()
	e := cluster(t)
	var at atomic.Pointer[string]
	holder := lockerOn(t, clientOf(t, e.Addrs()))
	const ttl = time.Minute
	h, err := holder.Acquire(expect.Context(t), "n", lock.TTL(ttl))
	must(t, err)
	waiter := acquireInBackground(t, lockerOn(t, clientOf(t, e.Addrs(), streamAt("Watch", &at))), "n", lock.TTL(ttl))
	within(t, 30*time.Second, "the waiter watches", func() bool { return at.Load() != nil })
	freeze(t, e, *at.Load())
	if err := h.Release(t.Context()); err != nil && !errors.Is(err, lock.ErrUnavailable) { // it may go on in the background
		t.Error(err)
	}
	must(t, next(t, "the lock that is free (its waiter's watch is on a frozen member)", waiter).Release(t.Context()))
}

// A lock still passes from holder to holder while one of three members is frozen. The test runs
// alone: the hedge delay grows with the round trip, and the login tests keep the processors busy.
func TestHandOversWithAFrozenMember_Long(t *testing.T) {
	e := cluster(t)
	l := []lock.Locker{lockerOn(t, clientOf(t, e.Addrs())), lockerOn(t, clientOf(t, e.Addrs()))}
	for _, l := range l { // each has its connections
		for range 3 {
			h, err := l.Acquire(expect.Context(t), "n")
			must(t, err)
			must(t, h.Release(t.Context()))
		}
	}
	leader := e.Leader(t.Context())
	for _, m := range e.Members {
		if m != leader {
			freeze(t, e, m.Addr())
			break
		}
	}
	h, err := l[0].Acquire(expect.Context(t), "n")
	must(t, err)
	const handOvers = 20
	var slow int // those that an unanswered request held up until it was given up
	for i := range handOvers {
		waiter := acquireInBackground(t, l[(i+1)%2], "n")
		began := time.Now()
		must(t, h.Release(t.Context()))
		h = next(t, "the next holder", waiter)
		if took := time.Since(began); took > 1800*time.Millisecond {
			slow++
		}
	}
	if slow > handOvers/5 {
		t.Errorf("%d of %d hand-overs took 2 s, with one member of three frozen", slow, handOvers)
	}
	must(t, h.Release(t.Context()))
}

// proxied is a separate client behind a proxy. Cutting the proxy simulates the death of
// its process.
func proxied(t *testing.T, e *testserver.Etcd) (*clientv3.Client, *faultproxy.Proxy) {
	t.Helper()
	p, err := faultproxy.New(e.Members[0].Addr())
	must(t, err)
	t.Cleanup(p.Close)
	return clientOf(t, []string{p.Addr()}), p
}

// Clients that died while they waited do not get their turn, one after the other.
func TestDeadWaiters(t *testing.T) {
	t.Parallel()
	e := own(t)
	admin := clientOf(t, e.Addrs())
	const ttl = 25 * time.Second
	h, err := lockerOn(t, admin).Acquire(expect.Context(t), "n", lock.TTL(ttl))
	must(t, err)
	ctx, cancel := context.WithCancel(expect.Context(t))
	defer cancel()
	const dead = 4
	var proxies []*faultproxy.Proxy
	for i := range dead {
		c, p := proxied(t, e)
		l, err := New(t.Context(), c, Options{})
		must(t, err)
		t.Cleanup(func() {
			p.SetMode(faultproxy.Refuse) // which is quicker than silence
			_ = l.Close()
		})
		go func() { _, _ = l.Acquire(ctx, "n", lock.TTL(ttl)) }()
		within(t, 30*time.Second, "it waits", func() bool { return len(keysUnder(t, admin, "interlock/n~")) == i+2 })
		proxies = append(proxies, p)
	}
	waiter := acquireInBackground(t, lockerOn(t, clientOf(t, e.Addrs())), "n", lock.TTL(ttl))
	within(t, 30*time.Second, "the live one waits", func() bool { return len(keysUnder(t, admin, "interlock/n~")) == dead+2 })
	for _, p := range proxies {
		p.SetMode(faultproxy.Blackhole)
	}
	must(t, h.Release(t.Context()))
	began := time.Now()
	got := next(t, "the live waiter, behind dead ones", waiter)
	t.Logf("behind %d dead waiters it took %v", dead, time.Since(began))
	must(t, got.Release(t.Context()))
	again, err := lockerOn(t, clientOf(t, e.Addrs())).TryAcquire(t.Context(), "n", lock.TTL(ttl))
	if err != nil {
		t.Fatalf("the lock is free, and TryAcquire says %v", err)
	}
	must(t, again.Release(t.Context()))
}

// Keys of other programs in a name's folder are no locks, whenever they come.
func TestForeignKeys(t *testing.T) {
	t.Parallel()
	e := own(t)
	admin := clientOf(t, e.Addrs())
	leased, err := admin.Grant(t.Context(), 3600)
	must(t, err)
	const ttl = 20 * time.Second
	for name, opts := range map[string][]clientv3.OpOption{"lasting": nil, "leased": {clientv3.WithLease(leased.ID)}} {
		t.Run(name, func(t *testing.T) {
			n := 0
			foreign := func() {
				n++
				for _, key := range []string{"foo-bar", "~", "a/b", "0"} {
					_, err := admin.Put(t.Context(), fmt.Sprintf("interlock/%s~%s%d", name, key, n), "10000 x", opts...)
					must(t, err)
				}
			}
			l := []lock.Locker{lockerOn(t, clientOf(t, e.Addrs())), lockerOn(t, clientOf(t, e.Addrs()))}
			foreign()
			h, err := l[0].TryAcquire(t.Context(), name, lock.TTL(ttl))
			must(t, err)
			foreign()
			waiter := acquireInBackground(t, l[1], name, lock.TTL(ttl))
			within(t, 30*time.Second, "it waits", func() bool { return len(keysUnder(t, admin, "interlock/"+name+"~")) == 2*4+2 })
			foreign()
			must(t, h.Release(t.Context()))
			must(t, next(t, "the waiter, among foreign keys", waiter).Release(t.Context()))
			h, err = l[0].Acquire(expect.Context(t), name, lock.TTL(ttl))
			must(t, err)
			must(t, h.Release(t.Context()))
			if left := keysUnder(t, admin, "interlock/"+name+"~"); len(left) != 3*4 {
				t.Errorf("of 12 foreign keys there are %q", left)
			}
		})
	}
}

// List leaves out locks whose prefix is longer, and begins with its own.
func TestListUnderTwoPrefixes(t *testing.T) {
	t.Parallel()
	c := clientOf(t, own(t).Addrs())
	below, err := New(t.Context(), c, Options{Prefix: "interlock/app"})
	must(t, err)
	defer below.Close()
	_, err = below.Acquire(expect.Context(t), "n")
	must(t, err)
	for e, err := range lock.List(t.Context(), lockerOn(t, c), "") {
		t.Errorf("nobody has a lock under interlock/, but List has %v, %v", e, err)
	}
}

// A distance is no fault.
func TestDistantServers_Long(t *testing.T) {
	t.Parallel()
	e := own(t)
	for _, c := range []struct{ ttl, roundTrip time.Duration }{
		{5 * time.Second, 200 * time.Millisecond},
		{8 * time.Second, 700 * time.Millisecond},
	} {
		t.Run(c.roundTrip.String(), func(t *testing.T) {
			t.Parallel()
			_, p := proxied(t, e)
			p.SetMode(faultproxy.Delay(c.roundTrip / 2))
			l, err := lock.Open(t.Context(), "etcd://"+p.Addr())
			must(t, err)
			t.Cleanup(func() { must(t, l.Close()) })
			name := c.roundTrip.String()
			h, err := l.Acquire(expect.Context(t), name, lock.TTL(c.ttl))
			must(t, err)
			waiter := acquireInBackground(t, lockerOn(t, clientOf(t, e.Addrs())), name, lock.TTL(c.ttl))
			select {
			case <-h.Context().Done():
				t.Errorf("with a round trip of %v and a TTL of %v the lock was lost: %v", c.roundTrip, c.ttl, context.Cause(h.Context()))
			case <-time.After(2 * c.ttl):
			}
			_ = h.Release(t.Context())
			must(t, next(t, "the waiter", waiter).Release(t.Context()))
		})
	}
}

// A copy of a slow request was granted. The original arrives after the release, and must
// not take the lock again.
func TestLateCopyOfAGrantedAcquire(t *testing.T) {
	t.Parallel()
	e := own(t)
	admin := clientOf(t, e.Addrs())
	var hold atomic.Bool
	late := make(chan func() error, 1)
	c := clientOf(t, e.Addrs(), grpc.WithChainUnaryInterceptor(func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, next grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		if method != "/etcdserverpb.KV/Txn" || !hold.CompareAndSwap(true, false) {
			return next(ctx, method, req, reply, cc, opts...)
		}
		late <- func() error { return next(context.WithoutCancel(ctx), method, req, reply, cc, opts...) }
		<-ctx.Done() // the network has it still
		return ctx.Err()
	}))
	l := lockerOn(t, c)
	const ttl = 20 * time.Second
	other, err := l.Acquire(expect.Context(t), "keeps the lease alive", lock.TTL(ttl))
	must(t, err)
	hold.Store(true)
	h, err := l.Acquire(expect.Context(t), "n", lock.TTL(ttl))
	must(t, err)
	must(t, h.Release(t.Context()))
	must(t, (<-late)())
	if left := keysUnder(t, admin, "interlock/n~"); len(left) > 0 {
		t.Errorf("the late copy took the lock: %q", left)
	}
	must(t, other.Release(t.Context()))
}

// Break took the lock away before the answer to a copy of the request said that it was got.
func TestBrokenBeforeTheAnswer(t *testing.T) {
	t.Parallel()
	e := own(t)
	admin := lockerOn(t, clientOf(t, e.Addrs()))
	var first atomic.Bool
	var breaking sync.Mutex // holds the copies back
	c := clientOf(t, e.Addrs(), grpc.WithChainUnaryInterceptor(func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, next grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		breaking.Lock()
		unlock := sync.OnceFunc(breaking.Unlock)
		defer unlock()
		err := next(ctx, method, req, reply, cc, opts...)
		if txn, _ := req.(*pb.TxnRequest); len(txn.GetCompare()) == 0 || !first.CompareAndSwap(true, false) {
			return err
		}
		held, err := lock.Inspect(ctx, admin, "n")
		must(t, err)
		must(t, lock.Break(ctx, admin, held[0]))
		unlock()
		<-ctx.Done() // the answer is lost
		return ctx.Err()
	}))
	l := lockerOn(t, c)
	first.Store(true)
	h, err := l.Acquire(expect.Context(t), "n")
	must(t, err)
	held, err := lock.Inspect(t.Context(), admin, "n")
	must(t, err)
	if held[0].Lost {
		t.Errorf("Acquire returned a lock that Break had taken away; Confirm: %v", h.Confirm(t.Context()))
	}
	must(t, h.Release(t.Context()))
}

// Live waiters keep their places however long they wait, although a dead waiter's place
// ends with the servers' shortest lease, here of 5 s.
func TestPlacesAreKept_Long(t *testing.T) {
	t.Parallel()
	e := testserver.NeedEtcd(t, testserver.EtcdOptions{Own: true, Args: []string{"--heartbeat-interval=300", "--election-timeout=3000"}})
	admin := clientOf(t, e.Addrs())
	h := acquire(t, lockerOn(t, admin), "n")
	var waiters []<-chan *lock.Handle
	for i := range 3 {
		waiters = append(waiters, acquireInBackground(t, lockerOn(t, clientOf(t, e.Addrs())), "n", lock.TTL(7*time.Second)))
		within(t, 30*time.Second, "it waits", func() bool { return len(keysUnder(t, admin, "interlock/n~")) == i+2 })
	}
	before := keysUnder(t, admin, "interlock/n~")
	time.Sleep(11 * time.Second) // it is the time that is to do no harm
	if !slices.Equal(keysUnder(t, admin, "interlock/n~"), before) {
		t.Fatal("waiters lost their places")
	}
	must(t, h.Release(t.Context()))
	for _, w := range waiters {
		must(t, next(t, "a waiter, in its turn", w).Release(t.Context()))
	}
}

// After a wait the lock's key is no longer attached to the lease for waiting keys, even
// for a server that was restarted since.
func TestLockOutlivesItsPlace(t *testing.T) {
	t.Parallel()
	for _, restart := range []bool{false, true} {
		e := own(t)
		admin := clientOf(t, e.Addrs())
		st := storeOn(t, clientOf(t, e.Addrs()))
		first, waiter := expect.NewClaim(st, "n"), expect.NewClaim(st, "n")
		first.TTL, waiter.TTL = time.Minute, time.Minute
		must(t, first.Take(t.Context()))
		waiter.Queue = true
		if err := waiter.Take(t.Context()); !errors.Is(err, expect.ErrHeld) {
			t.Fatal(err)
		}
		expect.Free(t, first)
		must(t, waiter.Take(t.Context()))
		if restart {
			must(t, e.Kill())
			must(t, e.Restart())
		}
		within(t, 20*time.Second, "the lease of the place has ended", func() bool {
			res, err := admin.Leases(t.Context())
			return err == nil && len(res.Leases) == 1
		})
		must(t, waiter.Renew(t.Context()))
		expect.Free(t, waiter)
	}
}

// All connections fall silent, as when a firewall has forgotten them, but new ones would
// work.
func TestSilentConnection_Long(t *testing.T) {
	t.Parallel()
	e := own(t)
	_, firewall := proxied(t, e)
	l, err := lock.Open(t.Context(), "etcd://"+firewall.Addr())
	must(t, err)
	t.Cleanup(func() { must(t, l.Close()) })
	const ttl = 11 * time.Second // less than the client's pings need
	h, err := l.Acquire(expect.Context(t), "held", lock.TTL(ttl))
	must(t, err)
	other, err := lockerOn(t, clientOf(t, e.Addrs())).Acquire(expect.Context(t), "n", lock.TTL(time.Minute))
	must(t, err)
	waiter := acquireInBackground(t, l, "n", lock.TTL(ttl))
	within(t, 30*time.Second, "the waiter waits", func() bool { return len(keysUnder(t, clientOf(t, e.Addrs()), "interlock/n~")) == 2 })
	firewall.Forget()
	must(t, other.Release(t.Context()))
	began := time.Now()
	must(t, next(t, "the lock, over a new connection", waiter).Release(t.Context()))
	t.Logf("the waiter had it after %v", time.Since(began))
	select {
	case <-h.Context().Done():
		t.Errorf("lost: %v", context.Cause(h.Context()))
	case <-time.After(ttl):
		must(t, h.Release(t.Context()))
	}
}

// The first connection is silent, and the store reconnects while the client is still
// being set up: the race detector checks that these two are synchronized.
func TestFirstConnectionIsSilent(t *testing.T) {
	t.Parallel()
	e := own(t)
	must(t, e.Members[0].Pause())
	opened := make(chan error, 1)
	go func() {
		l, err := lock.Open(t.Context(), "etcd://"+e.Members[0].Addr())
		if err == nil {
			err = l.Close()
		}
		opened <- err
	}()
	time.Sleep(3 * time.Second) // new connections are made after two
	must(t, e.Members[0].Resume())
	select {
	case err := <-opened:
		must(t, err)
	case <-time.After(20 * time.Second):
		t.Fatal("not open 20 s after the server went on")
	}
}
