package zookeeper

import (
	"context"
	"errors"
	"flag"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-zookeeper/zk"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/internal/testrig/golden"
	"github.com/interlock-go/lock/zookeeper/internal/zkclient"
)

// The servers of these tests have a tick of 200 ms.
const (
	ttl       = 30 * time.Second // outlasts the stalls of a busy machine
	shortTTL  = 2 * time.Second  // for tests that wait for an expiry
	waitLimit = 20 * time.Second // for an event; less than ttl, so that no expiry can stand in for it
)

// TestMain runs four tests at a time by default. They mostly wait, but many start a JVM.
func TestMain(m *testing.M) {
	if err := flag.Set("test.parallel", "4"); err != nil {
		panic(err)
	}
	expect.LongTestsByName()
	m.Run()
	if shared.server != nil {
		_ = shared.server.Stop()
	}
}

var shared struct {
	start    sync.Once
	server   *testserver.ZooKeeper
	prefixes atomic.Int64
}

// sharedServer is for tests that neither disturb the server nor read its figures. The options
// have a prefix of the test's own.
func sharedServer(t testing.TB) (*testserver.ZooKeeper, Options) {
	t.Helper()
	o := testserver.ZooKeeperOptions{Own: true}
	shared.start.Do(func() {
		if z, err := testserver.StartZooKeeper(context.Background(), o); err == nil {
			shared.server = z
		}
	})
	z := shared.server
	if z == nil {
		z = testserver.NeedZooKeeper(t, o) // which says why there is none
	}
	return z, Options{Tick: z.Tick, Prefix: "/test" + strconv.FormatInt(shared.prefixes.Add(1), 10)}
}

var must, within = expect.OK, expect.Within

func options(z *testserver.ZooKeeper) Options { return Options{Tick: z.Tick} }

func storeOn(t testing.TB, servers []string, o Options) *store {
	t.Helper()
	st, err := newStore(t.Context(), servers, o, nil)
	must(t, err)
	t.Cleanup(func() { must(t, st.Close()) })
	return st
}

func lockerOn(t testing.TB, servers []string, o Options) lock.Locker {
	t.Helper()
	l, _ := withStore(t, servers, o)
	return l
}

// withStore is a Locker, and what it has inside.
func withStore(t testing.TB, servers []string, o Options) (lock.Locker, *store) {
	t.Helper()
	st, err := newStore(t.Context(), servers, o, nil)
	must(t, err)
	l, err := lock.New(st)
	must(t, err)
	t.Cleanup(func() { must(t, closed(l)) })
	return l, st
}

// closed closes what a test may have closed.
func closed(l lock.Locker) error {
	if err := l.Close(); !errors.Is(err, lock.ErrClosed) {
		return err
	}
	return nil
}

func proxyTo(t testing.TB, z *testserver.ZooKeeper) *faultproxy.Proxy {
	t.Helper()
	p, err := faultproxy.New(z.Addrs()[0])
	must(t, err)
	t.Cleanup(p.Close)
	return p
}

// admin is adminOf for the whole of a test.
func admin(t testing.TB, z *testserver.ZooKeeper) *zk.Conn {
	t.Helper()
	c, done := adminOf(t, z)
	t.Cleanup(done)
	return c
}

// claim returns a claim with the TTL of these tests.
func claim(st *store, name string) *expect.Claim {
	c := expect.NewClaim(st, name)
	c.TTL = ttl
	return c
}

// waiting is claim for one who waits.
func waiting(st *store, name string) *expect.Claim {
	c := claim(st, name)
	c.Queue = true
	return c
}

// taken is a claim that has the lock.
func taken(t testing.TB, st *store, name string) *expect.Claim {
	t.Helper()
	c := claim(st, name)
	must(t, c.Take(t.Context()))
	return c
}

// stateOf returns a claim's place.
func stateOf(c *expect.Claim) *claimState { return c.Data.(*claimState) }

// takeInBackground takes the lock in the background, for as long as that takes.
func takeInBackground(ctx context.Context, st *store, c *expect.Claim) <-chan error {
	got := make(chan error, 1)
	go func() {
		err := c.Take(ctx)
		// Like package lock, it repeats a Take whose answer is late.
		for (errors.Is(err, expect.ErrHeld) || errors.Is(err, zkclient.ErrTimeout) || errors.Is(err, zkclient.ErrBroken)) && ctx.Err() == nil {
			if errors.Is(err, expect.ErrHeld) {
				st.Wait(ctx, &c.Claim)
			}
			err = c.Take(ctx)
		}
		got <- err
	}()
	return got
}

// granted waits for the lock.
func granted(t testing.TB, got <-chan error) {
	t.Helper()
	select {
	case err := <-got:
		must(t, err)
	case <-time.After(waitLimit):
		t.Fatal("no grant in time")
	}
}

func childrenOf(t testing.TB, c *zk.Conn, path string) []string {
	t.Helper()
	names, _, err := c.Children(path)
	must(t, ignoreNoNode(err))
	return names
}

func TestFormat(t *testing.T) {
	t.Parallel()
	st := &store{o: Options{Prefix: defaultPrefix}}
	for _, row := range golden.Rows(t, "zookeeper names") {
		if got := st.queue(golden.Name(t, row[0])) + "/" + nodeName("J6PJ2QKX5V7MZ4T3N6RABCDEFG", 0x1000152a3c40001, 0) + "0000000007"; got != row[1] {
			t.Errorf("%s: %s, want %s", row[0], got, row[1])
		}
	}
	z := testserver.NeedZooKeeper(t, testserver.ZooKeeperOptions{Own: true})
	admin := admin(t, z)
	st = storeOn(t, z.Addrs(), options(z))
	c := taken(t, st, "sku:42")
	names := childrenOf(t, admin, "/interlock/sku:42~")
	if len(names) != 1 || names[0] != nodeName(c.ID, stateOf(c).s.ID(), 0)+"0000000000" {
		t.Fatalf("the nodes are %q", names)
	}
	data, stat, err := admin.Get("/interlock/sku:42~/" + names[0])
	must(t, err)
	if string(data) != "30000 test:1" || stat.EphemeralOwner == 0 || stat.Czxid != c.Token {
		t.Errorf("the node has %q, its owner is %x, its czxid %d, the token %d", data, stat.EphemeralOwner, stat.Czxid, c.Token)
	}
	must(t, c.Free(t.Context()))
	if names := childrenOf(t, admin, "/interlock/sku:42~"); len(names) != 0 {
		t.Errorf("after the release there is %q", names)
	}
}

func splitLines(text string) []string { return strings.Split(text, "\n") }

// watches is how many there are at the only server.
func watches(t testing.TB, z *testserver.ZooKeeper) int { return figure(t, z, "zk_watch_count") }

// figure is one of the numbers that the only server counts.
func figure(t testing.TB, z *testserver.ZooKeeper, name string) int {
	t.Helper()
	return figureOf(t, z.Addrs()[0], name)
}

// figureOf is a number of that server, once it serves: before that it tells none.
func figureOf(t testing.TB, addr, name string) (n int) {
	t.Helper()
	within(t, 20*time.Second, addr+" tells "+name, func() bool {
		text, err := testserver.Word(context.WithoutCancel(t.Context()), addr, "mntr")
		must(t, err)
		for _, line := range splitLines(text) {
			if value, ok := strings.CutPrefix(line, name+"\t"); ok {
				f, err := strconv.ParseFloat(value, 64)
				must(t, err)
				n = int(f)
				return true
			}
		}
		return false
	})
	return n
}

// disconnect leaves a session to expire after its whole timeout, as a crash does.
func (s *session) disconnect() { s.Abandon(s.Timeout) }

// silent is a zk.Logger that prints nothing.
type silent struct{}

func (silent) Printf(string, ...any) {}
