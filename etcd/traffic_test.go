package etcd

import (
	"context"
	"errors"
	"fmt"
	"path"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// traffic counts what a client asks its servers, by method.
type traffic struct {
	mu    sync.Mutex
	calls map[string]int
}

func (c *traffic) count(method string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.calls == nil {
		c.calls = make(map[string]int)
	}
	c.calls[path.Base(method)]++
}

func (c *traffic) of(methods ...string) (n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, m := range methods {
		n += c.calls[m]
	}
	return n
}

func (c *traffic) options() []grpc.DialOption {
	return []grpc.DialOption{
		grpc.WithChainUnaryInterceptor(func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, next grpc.UnaryInvoker, opts ...grpc.CallOption) error {
			c.count(method)
			return next(ctx, method, req, reply, cc, opts...)
		}),
		grpc.WithChainStreamInterceptor(func(ctx context.Context, d *grpc.StreamDesc, cc *grpc.ClientConn, method string, next grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
			c.count(method)
			return next(ctx, d, cc, method, opts...)
		}),
	}
}

// asApp makes a client that logs in as app.
func asApp(t *testing.T, e *testserver.Etcd, hooks ...grpc.DialOption) *clientv3.Client {
	t.Helper()
	c, err := clientv3.New(clientv3.Config{Endpoints: e.Addrs(), Username: "app", Password: hard, Logger: zap.NewNop(), DialOptions: hooks})
	must(t, err)
	t.Cleanup(func() { _ = c.Close() })
	return c
}

func appLocker(t *testing.T, c *clientv3.Client) lock.Locker {
	t.Helper()
	l, err := New(t.Context(), c, Options{Prefix: "app"})
	must(t, err)
	t.Cleanup(func() { must(t, l.Close()) })
	return l
}

// pause is over at the end of ctx, too.
func pause(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// A login costs the servers 75 ms of work, so repeated operations must not log in each
// time.
func TestLoginsDoNotGrowWithUse(t *testing.T) {
	t.Parallel()
	e := withUsers(t, "--bcrypt-cost=4")
	var calls traffic
	l := appLocker(t, asApp(t, e, calls.options()...))
	other := appLocker(t, asApp(t, e))
	const ttl = 10 * time.Second
	h, err := l.Acquire(expect.Context(t), "held", lock.TTL(ttl))
	must(t, err)
	root := asRoot(t, e)
	const times = 10
	for range times {
		must(t, h.Extend(t.Context(), ttl))
	}
	for range times {
		first, err := other.Acquire(expect.Context(t), "handed-over", lock.TTL(ttl))
		must(t, err)
		waiter := acquireInBackground(t, l, "handed-over", lock.TTL(ttl))
		within(t, 30*time.Second, "the waiter waits", func() bool { return calls.of("Watch") > 0 && len(keysUnder(t, root, "app/handed-over~")) > 1 })
		must(t, first.Release(t.Context()))
		must(t, next(t, "the waiter", waiter).Release(t.Context()))
	}
	must(t, h.Release(t.Context()))
	if n := calls.of("Authenticate"); n > 5 {
		t.Errorf("%d logins for %d renewals and %d waits: %v", n, times, times, calls.calls)
	}
}

// On a busy machine a login takes seconds. No lock may have to wait for one.
func TestLocksOutliveSlowLogins_Long(t *testing.T) {
	t.Parallel()
	e := withUsers(t, "--bcrypt-cost=4")
	var busy atomic.Bool
	c := asApp(t, e, grpc.WithChainUnaryInterceptor(func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, next grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		if busy.Load() && path.Base(method) == "Authenticate" {
			if err := pause(ctx, 4*time.Second); err != nil {
				return err
			}
		}
		return next(ctx, method, req, reply, cc, opts...)
	}))
	busy.Store(true)
	const ttl = 4 * time.Second
	h, err := appLocker(t, c).Acquire(expect.Context(t), "n", lock.TTL(ttl))
	must(t, err)
	select {
	case <-h.Context().Done():
		t.Errorf("lost: %v", context.Cause(h.Context()))
	case <-time.After(2 * ttl):
		must(t, h.Release(t.Context()))
	}
}

func asRoot(t *testing.T, e *testserver.Etcd) *clientv3.Client {
	t.Helper()
	c, err := clientv3.New(clientv3.Config{Endpoints: e.Addrs(), Username: "root", Password: hard, Logger: zap.NewNop()})
	must(t, err)
	t.Cleanup(func() { _ = c.Close() })
	return c
}

// A waiter whose watch the servers refuse, here since its stream's token has
// expired, asks no more often than others do.
func TestWaiterIsQuietWhenItsTokenExpired_Long(t *testing.T) {
	t.Parallel()
	e := withUsers(t, "--bcrypt-cost=4", "--auth-token-ttl", "2")
	var calls traffic
	l := appLocker(t, asApp(t, e, calls.options()...))
	other := appLocker(t, asApp(t, e))
	const ttl = 20 * time.Second
	var held []*lock.Handle
	var waiters []<-chan *lock.Handle
	for _, name := range []string{"a", "b"} {
		h, err := other.Acquire(expect.Context(t), name, lock.TTL(ttl))
		must(t, err)
		held = append(held, h)
		waiters = append(waiters, acquireInBackground(t, l, name, lock.TTL(ttl)))
		time.Sleep(4 * time.Second) // more than the token's life
	}
	before := calls.of("Txn", "Range", "Authenticate")
	const quiet = 3 * time.Second
	time.Sleep(quiet) // the time in which requests are counted
	if n := calls.of("Txn", "Range", "Authenticate") - before; n > 20 {
		t.Errorf("two waiters sent %d requests in %v", n, quiet)
	}
	for i, h := range held {
		must(t, h.Release(t.Context()))
		must(t, next(t, "a waiter", waiters[i]).Release(t.Context()))
	}
}

// If servers are slow because they are overloaded, requests are not all sent again.
func TestBusyServersAreAskedOnce(t *testing.T) {
	t.Parallel()
	e := own(t)
	var busy atomic.Bool
	var asked atomic.Int32
	c := clientOf(t, e.Addrs(), grpc.WithChainUnaryInterceptor(func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, next grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		if busy.Load() && path.Base(method) == "Txn" {
			asked.Add(1)
			if err := pause(ctx, 700*time.Millisecond); err != nil {
				return err
			}
		}
		return next(ctx, method, req, reply, cc, opts...)
	}))
	l := lockerOn(t, c)
	for range 20 { // answers are quick, as a rule
		h, err := l.Acquire(expect.Context(t), "n")
		must(t, err)
		must(t, h.Release(t.Context()))
	}
	busy.Store(true)
	const locks = 400
	var wg sync.WaitGroup
	for i := range locks {
		wg.Go(func() {
			h, err := l.Acquire(expect.Context(t), fmt.Sprint(i))
			if err != nil {
				t.Error(err)
				return
			}
			if err := h.Release(t.Context()); err != nil && !errors.Is(err, lock.ErrUnavailable) { // it may go on in the background
				t.Error(err)
			}
		})
	}
	wg.Wait()
	if n := asked.Load(); n > 2*locks*3/2 {
		t.Errorf("%d transactions for %d locks, taken and released", n, locks)
	}
}
