package redis

import (
	"context"
	"errors"
	"fmt"
	"io"
	"runtime"
	"slices"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func proxied(t *testing.T, s *server) *faultproxy.Proxy {
	t.Helper()
	p, err := faultproxy.New(s.Addr())
	must(t, err)
	t.Cleanup(p.Close)
	return p
}

// knowScripts has the server know the scripts: the answer that is lost is then
// not that it does not.
func knowScripts(t *testing.T, s *store) {
	t.Helper()
	c := s.lock(t, "first")
	s.contended.add("first")
	must(t, c.Take(t.Context()))
	must(t, c.Free(t.Context()))
}

// Refused connections prove that nothing was sent: there is nothing to clean up.
func TestRefusedTakeLeavesNothing(t *testing.T) {
	srv := startServer(t)
	s := openStore(t, srv.url(""))
	must(t, srv.Kill())
	defer func() { must(t, srv.Restart()) }()
	within(t, 5*time.Second, "the pooled connections to be used up", func() bool {
		c := s.claim("n")
		if err := c.Take(t.Context()); !errors.Is(err, driver.ErrUnavailable) {
			t.Fatalf("%v", err)
		}
		return c.State == driver.Gone
	})
}

// go-redis sends a command again when its answer was lost. For a lock's release
// the second copy would find the lock gone and report a loss.
func TestNothingIsSentTwice(t *testing.T) {
	t.Parallel()
	srv := startServer(t)
	ctx, admin := t.Context(), srv.admin()
	p := proxied(t, srv)
	client := goredis.NewClient(&goredis.Options{Addr: p.Addr(), MaxRetries: 5, ReadTimeout: 1500 * time.Millisecond})
	t.Cleanup(func() { client.Close() })
	s := onClient(t, client, Options{})
	for n := range 3 {
		p.SetMode(faultproxy.Pass)
		knowScripts(t, s)
		var frees []*driver.Claim
		for i := range n + 1 {
			c := s.lock(t, fmt.Sprint(n, "n", i))
			c.Op, c.Answer = driver.Free, driver.Answer{}
			frees = append(frees, &c.Claim.Claim)
		}
		admin.ConfigResetStat(ctx)
		p.SetMode(faultproxy.DropReplies)
		s.Do(ctx, frees)
		for _, c := range frees {
			if c.State != driver.Unknown || !errors.Is(c.Err, driver.ErrUnavailable) {
				t.Errorf("a release whose answer was lost: %+v", c.Answer)
			}
		}
		time.Sleep(300 * time.Millisecond) // a retry would have come by now; its absence cannot be waited for
		if sent := calls(t, admin, "evalsha"); sent != strconv.Itoa(n+1) {
			t.Errorf("%d releases were sent %s times", n+1, sent)
		}
	}
}

func TestWaitersAreWokenWhenTheSubscriptionIsBack(t *testing.T) {
	srv := startServer(t)
	ctx, admin := t.Context(), srv.admin()
	s := openStore(t, srv.url(""))
	c1, c2 := openStore(t, srv.url("")).lock(t, "n"), s.enqueue(t, "n")
	must(t, admin.ClientKillByFilter(ctx, "type", "pubsub").Err())
	wait, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	if s.Wait(wait, &c2.Claim.Claim); wait.Err() != nil {
		t.Fatal("waited 10s to be told of a broken subscription")
	}
	c2.queue(t)
	within(t, 5*time.Second, "the subscription to be back", func() bool { up, _ := s.conn.Sub.State(); return up })
	must(t, c1.Free(ctx))
	c2.takeOver(t)
}

// countingClient is a client of no type that we know.
type countingClient struct {
	*goredis.Client
	subscribed atomic.Int64
}

func (c *countingClient) Subscribe(ctx context.Context, channels ...string) *goredis.PubSub {
	c.subscribed.Add(1)
	return c.Client.Subscribe(ctx, channels...)
}

// A client that was closed under the store is not asked in a loop.
func TestClientClosedTooSoon(t *testing.T) {
	srv := startServer(t)
	ctx := t.Context()
	client := &countingClient{Client: srv.admin()}
	s := onClient(t, client, Options{})
	openStore(t, srv.url("")).lock(t, "n")
	s.enqueue(t, "n")
	must(t, client.Close())
	within(t, 5*time.Second, "the subscription to be missed", func() bool { return client.subscribed.Load() > 1 })
	time.Sleep(300 * time.Millisecond) // what is looked for would come at once
	if n := client.subscribed.Load(); n > 10 {
		t.Errorf("subscribed %d times in 300ms", n)
	}
	c := s.claim("n")
	if err := c.Take(ctx); err == nil || errors.Is(err, driver.ErrUnavailable) || c.State != driver.Gone {
		t.Errorf("%+v, %v: a closed client will not come back", c.Answer, err)
	}
}

// A waiter that was stopped, not killed, is offered the lock once, and then has to
// queue again.
func TestStoppedWaiterLosesItsOffer(t *testing.T) {
	srv := startServer(t)
	ctx := t.Context()
	c1, stopped := openStore(t, srv.url("")).lock(t, "n"), openStore(t, srv.url("")).enqueue(t, "n")
	must(t, c1.Free(ctx))
	c3 := openStore(t, srv.url("")).claim("n")
	within(t, 5*time.Second, "the offer to run out", func() bool { return c3.Take(ctx) == nil })
	// It wakes up: the offer is gone.
	if err := stopped.Take(ctx); stopped.State != driver.Queued {
		t.Errorf("%v", err)
	}
	must(t, c3.Free(ctx))
	stopped.takeOver(t)
}

func TestCloseLeavesNoGoroutine(t *testing.T) {
	srv := startServer(t)
	ctx := t.Context()
	openStore(t, srv.url("")).lock(t, "n")
	before := runtime.NumGoroutine()
	for range 5 {
		made, err := expect.Open(ctx, srv.url(""))
		must(t, err)
		made.(*store).enqueue(t, "n")
		must(t, made.Close())
	}
	within(t, 5*time.Second, "the goroutines to end", func() bool { return runtime.NumGoroutine() <= before })
}

// A token is greater than all before it, also after a server that kept nothing
// came back.
func TestTokens(t *testing.T) {
	srv := startServer(t)
	ctx, s := t.Context(), openStore(t, srv.url("?fencing=counter"))
	if g := s.Traits(); g.Fencing != driver.FencingVolatile {
		t.Errorf("%+v", g)
	}
	var last int64
	take := func(name string) claim {
		t.Helper()
		c := s.claim(name)
		within(t, 5*time.Second, "the server to grant", func() bool { return c.Take(ctx) == nil })
		if c.Token <= last {
			t.Errorf("token %d after %d", c.Token, last)
		}
		last = c.Token
		return c
	}
	for range 20 {
		c := take("n")
		must(t, c.Renew(ctx))
		must(t, c.Free(ctx))
	}
	take("stolen")
	srv.admin().Del(ctx, "interlock:{stolen}")
	take("stolen")
	must(t, srv.Kill())
	must(t, srv.Restart())
	if n := len(residue(t, srv.admin(), "*")); n != 0 {
		t.Fatalf("the server kept %d keys: this proves nothing", n)
	}
	take("n")
}

// A retry by the client would hide from the store that a Take went unanswered.
func TestAcquire_WrappedClientWithRetries_SendsOnce(t *testing.T) {
	t.Parallel()
	forward := forwardTo(t, startServer(t))
	var takes atomic.Int32
	addr := startProxy(t, "tcp", "127.0.0.1:0", func(args []string) any {
		if slices.Contains(args, lockKey) {
			takes.Add(1)
			return io.EOF
		}
		return forward(args)
	})
	client := goredis.NewClient(&goredis.Options{Addr: addr, MaxRetries: 3})
	t.Cleanup(func() { client.Close() })
	s := onClient(t, struct{ goredis.UniversalClient }{client}, uncheckedOptions)
	if err := s.claim("n").Take(expect.Context(t)); takes.Load() != 1 {
		t.Errorf("the Take was sent %d times: %v", takes.Load(), err)
	}
}
