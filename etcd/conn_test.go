package etcd

import (
	"context"
	"errors"
	"net"
	"net/url"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/namespace"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/internal/harness/nameserver"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func openURL(t *testing.T, url string) lock.Locker {
	t.Helper()
	l, err := lock.Open(t.Context(), url)
	must(t, err)
	t.Cleanup(func() { must(t, l.Close()) })
	return l
}

// The client has a namespace and, like that of an embedded etcd, no connection of its own.
func TestWrappedClient(t *testing.T) {
	t.Parallel()
	inner := clientOf(t, own(t).Addrs())
	c := clientv3.NewCtxClient(context.Background())
	c.KV, c.Lease, c.Watcher = namespace.NewKV(inner, "ns/"), namespace.NewLease(inner, "ns/"), namespace.NewWatcher(inner, "ns/")
	h := acquire(t, lockerOn(t, c), "n")
	waiter := acquireInBackground(t, lockerOn(t, c), "n")
	within(t, 30*time.Second, "the waiter waits", func() bool { return len(keysUnder(t, inner, "ns/interlock/n~")) == 2 })
	must(t, h.Confirm(t.Context()))
	if len(waiter) > 0 {
		t.Fatal("two holders")
	}
	must(t, h.Release(t.Context()))
	must(t, next(t, "the waiter", waiter).Release(t.Context()))
}

func TestInterceptorHangsInOneKeepAlive(t *testing.T) {
	t.Parallel()
	var hung atomic.Bool
	c := clientOf(t, own(t).Addrs(), streams(func(s grpc.ClientStream) grpc.ClientStream {
		return sending{s, func(any) {
			if !hung.Swap(true) {
				<-t.Context().Done()
			}
		}}
	}))
	l := lockerOn(t, c)
	h, other := acquire(t, l, "n"), acquire(t, l, "under another lease", lock.TTL(time.Minute))
	go other.Confirm(t.Context())
	within(t, 20*time.Second, "the interceptor hangs", hung.Load)
	within(t, 20*time.Second, "a renewal", func() bool { return h.Confirm(t.Context()) == nil })
}

func TestFirstCallAfterIdleDisconnect(t *testing.T) {
	t.Parallel()
	e := own(t)
	_, proxy := proxied(t, e)
	l := openURL(t, "etcd://"+proxy.Addr())
	proxy.Cut()
	_, err := l.TryAcquire(t.Context(), "closed")
	must(t, err)

	// A NAT resets the connection only when it is used again.
	var reset atomic.Bool
	l = lockerOn(t, clientOf(t, e.Addrs(), grpc.WithChainUnaryInterceptor(func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, next grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		if reset.Swap(false) {
			return status.Error(codes.Unavailable, "connection reset by peer")
		}
		return next(ctx, method, req, reply, cc, opts...)
	})))
	reset.Store(true)
	_, err = l.TryAcquire(t.Context(), "reset")
	must(t, err)
}

var names = nameserver.Install()

// twoAddresses starts proxies at 127.0.0.2 and 127.0.0.3, and returns the port of both.
func twoAddresses(t *testing.T, first, second string) (port string) {
	t.Helper()
	port = testserver.NeedPort(t)
	a, err := faultproxy.Listen("127.0.0.2:"+port, first)
	must(t, err)
	t.Cleanup(a.Close)
	b, err := faultproxy.Listen("127.0.0.3:"+port, second)
	must(t, err)
	t.Cleanup(b.Close)
	return port
}

// Look-ups take over 5 s, as when the first nameserver is down.
func TestSlowLookup(t *testing.T) {
	t.Parallel()
	_, proxy := proxied(t, own(t))
	_, port, _ := net.SplitHostPort(proxy.Addr())
	names.Set("slow.test", "127.0.0.1")
	names.Delay("slow.test", time.Hour)
	defer time.AfterFunc(4*time.Second, func() { names.Delay("slow.test", time.Second) }).Stop() // for the resolver's second attempt
	l := openURL(t, "etcd://slow.test:"+port)
	proxy.Cut()
	_, err := l.TryAcquire(t.Context(), "n")
	must(t, err)
}

func TestWaitedLockHasItsTTL(t *testing.T) {
	t.Parallel()
	c := clientOf(t, own(t).Addrs())
	const ttl = 16 * time.Second
	holder := lockerOn(t, c)
	var held []*lock.Handle
	var waiters []<-chan *lock.Handle
	for name, kind := range map[string]lock.Option{"fenced": lock.WithToken(), "shared": lock.Shared(), "slot": lock.Slots(2)} {
		held = append(held, acquire(t, holder, name))
		waiters = append(waiters, acquireInBackground(t, lockerOn(t, c), name, kind, lock.TTL(ttl)))
	}
	time.Sleep(ttl / 4) // the waiters' leases age
	for i, h := range held {
		released := time.Now()
		must(t, h.Release(t.Context()))
		if left := next(t, h.Name(), waiters[i]).Deadline().Sub(released); left < ttl*5/6 {
			t.Errorf("%s is trusted for %v of %v", h.Name(), left, ttl)
		}
	}
}

// slowLogins is a server that needs 8 s to check a password, and then refuses it.
type slowLogins struct {
	pb.UnimplementedAuthServer
	count atomic.Int32
}

func (s *slowLogins) Authenticate(ctx context.Context, _ *pb.AuthenticateRequest) (*pb.AuthenticateResponse, error) {
	s.count.Add(1)
	pause(ctx, 8*time.Second)
	return nil, rpctypes.ErrGRPCAuthFailed
}

func TestOpenWaitsForOneSlowLogin_Long(t *testing.T) {
	t.Parallel()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	server, auth := grpc.NewServer(), new(slowLogins)
	pb.RegisterAuthServer(server, auth)
	go server.Serve(listener)
	defer server.Stop()
	_, err = lock.Open(t.Context(), "etcd://app:secret@"+listener.Addr().String())
	if !errors.Is(err, lock.ErrRefused) || auth.count.Load() != 1 {
		t.Errorf("%v after %d logins, want the answer to the first", err, auth.count.Load())
	}
	server.Stop()
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	if _, err := lock.Open(ctx, "etcd://app:secret@"+listener.Addr().String()); !errors.Is(err, lock.ErrUnavailable) || ctx.Err() != nil {
		t.Errorf("without a server: %v, want ErrUnavailable well before the login's timeout", err)
	}
}

// A login for each new stream would keep a busy server busy for ever.
func TestStreamsNeedNoLogin(t *testing.T) {
	t.Parallel()
	e := withUsers(t, "--bcrypt-cost=4")
	_, proxy := proxied(t, e)
	l := openURL(t, "etcd://"+url.UserPassword("app", hard).String()+"@"+proxy.Addr()+"/app")
	h := acquire(t, l, "n")
	proxy.Cut()
	must(t, h.Confirm(t.Context()))
	if _, err := l.Acquire(expect.Context(t), "n", lock.MaxWait(time.Second)); err == nil { // opens a watch
		t.Fatal("two holders")
	}
	if n := loginsAt(t, e); n != 1 {
		t.Errorf("%d logins, want 1", n)
	}
}

// The member is frozen for longer than a silent connection is kept, and accepts no new ones.
func TestConfirm_StallWithoutNewConnections(t *testing.T) {
	t.Parallel()
	e := own(t)
	_, proxy := proxied(t, e)
	_, port, _ := net.SplitHostPort(proxy.Addr())
	names.Set("full.test", "127.0.0.1")
	h := acquire(t, openURL(t, "etcd://full.test:"+port), "n")
	names.Set("full.test", "127.0.0.4") // nobody listens there
	must(t, e.Members[0].Pause())
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
	defer cancel()
	if h.Confirm(ctx) == nil {
		t.Error("a frozen member confirmed the lock")
	}
	must(t, e.Members[0].Resume())
	within(t, 15*time.Second, "a renewal on the old connection", func() bool { return h.Confirm(t.Context()) == nil })
}

// The stall outlasts the interval of gRPC's pings.
func TestConfirm_CallersGiveUpInAStallWithoutNewConnections_KeepsLock(t *testing.T) {
	t.Parallel()
	e := own(t)
	_, proxy := proxied(t, e)
	l := openURL(t, "etcd://"+proxy.Addr()+"?ttl=1m")
	h, other := acquire(t, l, "n"), acquire(t, l, "other")
	proxy.SetMode(faultproxy.Refuse)
	must(t, e.Pause())
	for end := time.Now().Add(14 * time.Second); time.Now().Before(end); time.Sleep(500 * time.Millisecond) {
		for _, call := range []func(context.Context) error{other.Release, h.Confirm, func(ctx context.Context) error {
			_, err := l.TryAcquire(ctx, "new")
			return err
		}} {
			ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
			_ = call(ctx)
			cancel()
		}
	}
	must(t, e.Resume())
	within(t, 15*time.Second, "a renewal on the old connection", func() bool { return h.Confirm(t.Context()) == nil })
	acquire(t, l, "other")
}
