package zookeeper

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-zookeeper/zk"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/zookeeper/internal/wire"
)

// requestLog is a proxy that records the requests about one queue. It holds a create or a sync back
// until the next such request, so a client that spends a round trip on either gets no answer.
type requestLog struct {
	addr, queue string

	mu     sync.Mutex
	ops    []string
	onSync func() // called before a sync is passed on
}

func logRequests(t *testing.T, server, queue string) *requestLog {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	t.Cleanup(func() { l.Close() })
	r := &requestLog{addr: l.Addr().String(), queue: queue}
	go func() {
		for {
			client, err := l.Accept()
			if err != nil {
				return
			}
			go r.serve(client, server)
		}
	}()
	return r
}

func (r *requestLog) serve(client net.Conn, addr string) {
	defer client.Close()
	server, err := net.Dial("tcp", addr)
	if err != nil {
		return
	}
	defer server.Close()
	go func() {
		_, _ = io.Copy(client, server)
		client.Close()
	}()
	var out bytes.Buffer
	for hold := false; ; {
		request, err := wire.ReadFrame(client)
		if err != nil {
			return
		}
		out.Write(frame(request.Rest))
		if bytes.Contains(request.Rest, []byte(r.queue)) {
			_, op := request.Int(), request.Int()
			r.add(op)
			hold = op == wire.OpCreate2 || op == wire.OpSync
		}
		if !hold {
			_, _ = out.WriteTo(server) // the copy above meets the error too
		}
	}
}

func (r *requestLog) add(op int32) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.ops = append(r.ops, map[int32]string{
		wire.OpCreate2: "create", wire.OpDelete: "delete", wire.OpExists: "stat", wire.OpGetData: "get", wire.OpSync: "sync",
		wire.OpChildren: "list", wire.OpMulti: "multi", wire.OpRemoveWatches: "unwatch",
	}[op])
	if op == wire.OpSync && r.onSync != nil {
		r.onSync()
	}
}

// count returns how many requests of one kind there were since the last call of want.
func (r *requestLog) count(op string) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return strings.Count(strings.Join(r.ops, " "), op)
}

// want checks the requests since its last call.
func (r *requestLog) want(t *testing.T, step, want string) {
	t.Helper()
	r.mu.Lock()
	defer r.mu.Unlock()
	if got := strings.Join(r.ops, " "); got != want {
		t.Errorf("%s sent %q, want %q", step, got, want)
	}
	r.ops = nil
}

func wantHeld(t *testing.T, c *expect.Claim) {
	t.Helper()
	if err := c.Take(expect.Context(t)); !errors.Is(err, expect.ErrHeld) {
		t.Fatalf("got %v, want that the lock is held", err)
	}
}

// wake calls Wait once the claim's watch has fired.
func wake(t *testing.T, st *store, c *expect.Claim) {
	t.Helper()
	select {
	case <-stateOf(c).ahead.Fired():
	case <-expect.Context(t).Done():
		t.Fatal("the watch did not fire")
	}
	st.Wait(expect.Context(t), &c.Claim)
}

func TestTake_Requests(t *testing.T) {
	t.Parallel()
	z, o := sharedServer(t)
	other, ctx := storeOn(t, z.Addrs(), o), expect.Context(t)
	log := logRequests(t, z.Addrs()[0], other.queue("n"))
	st := storeOn(t, []string{log.addr}, o)
	_, err := admin(t, z).Create(st.queue("n"), nil, 0, zk.WorldACL(zk.PermAll)) // no container, which the server would remove
	must(t, err)

	c := waiting(st, "n")
	must(t, c.Take(ctx))
	must(t, c.Free(ctx))
	log.want(t, "a free lock", "create list delete")

	must(t, taken(t, st, "n").Free(ctx))
	log.want(t, "a try of a free lock", "list create list delete")

	holder := taken(t, other, "n")
	wantHeld(t, claim(st, "n"))
	log.want(t, "a refused try", "list sync get")

	c = waiting(st, "n")
	wantHeld(t, c)
	stateOf(c).evictDeadWaiter(ctx)
	log.want(t, "a long wait", "create list get multi")
	must(t, holder.Free(ctx))
	wake(t, st, c)
	must(t, c.Take(ctx))
	must(t, c.Free(ctx))
	log.want(t, "its turn", "multi delete")

	holder = taken(t, other, "n")
	next, c := waiting(other, "n"), waiting(st, "n")
	wantHeld(t, next)
	wantHeld(t, c)
	log.want(t, "a short wait behind a waiter", "create list get get") //nolint:dupword // the waiter and the holder
	if c.Holder != holder.Owner {
		t.Errorf("the holder is %q, want %q", c.Holder, holder.Owner)
	}
	must(t, holder.Free(ctx))
	must(t, next.Free(ctx))
	must(t, c.Take(ctx))
	must(t, c.Free(ctx))
	log.want(t, "its turn", "list delete")

	must(t, admin(t, z).Delete(st.queue("n"), anyVersion))
	c = taken(t, st, "n")
	log.want(t, "a try of a new name", "list multi")
	must(t, c.Free(ctx))
}

// A server that lags shows a released node until the sync.
func TestTry_ReleaseSeenAfterSync_Granted(t *testing.T) {
	t.Parallel()
	for _, others := range []int{0, 1} {
		z, o := sharedServer(t)
		other, ctx := storeOn(t, z.Addrs(), o), expect.Context(t)
		var last *expect.Claim
		for range others + 1 {
			last = claim(other, "n")
			last.Others = others
			must(t, last.Take(ctx))
		}
		log := logRequests(t, z.Addrs()[0], other.queue("n"))
		log.mu.Lock()
		log.onSync = func() {
			if err := last.Free(ctx); err != nil {
				t.Error(err)
			}
		}
		log.mu.Unlock()
		c := claim(storeOn(t, []string{log.addr}, o), "n")
		c.Others = others
		if err := c.Take(ctx); err != nil {
			t.Errorf("beside %d others: %v", others, err)
		}
	}
}

func TestTake_WokenWhileAnotherHolds_Waits(t *testing.T) {
	t.Parallel()
	z, o := sharedServer(t)
	st, admin := storeOn(t, z.Addrs(), o), admin(t, z)
	for _, wait := range []string{"short", "long"} {
		queued := func(t *testing.T, st *store) *expect.Claim {
			t.Helper()
			c := waiting(st, t.Name())
			wantHeld(t, c)
			if wait == "long" {
				stateOf(c).evictDeadWaiter(expect.Context(t))
			}
			return c
		}
		t.Run(wait+" wait, the holder's node is written", func(t *testing.T) {
			holder, c := taken(t, st, t.Name()), queued(t, st)
			_, err := admin.Set(stateOf(holder).node, nil, anyVersion)
			must(t, err)
			wake(t, st, c)
			wantHeld(t, c)
		})
		t.Run(wait+" wait, the connection stalls", func(t *testing.T) {
			t.Parallel()
			network := proxyTo(t, z)
			listener := proxyAt(t, "127.0.0.1:0", network.Addr())
			stalled := storeOn(t, []string{listener.Addr()}, o)
			_, c := taken(t, st, t.Name()), queued(t, stalled)
			listener.SetMode(faultproxy.Refuse) // so that the connection is not replaced
			network.SetMode(faultproxy.HoldRequests)
			wake(t, stalled, c)
			network.SetMode(faultproxy.Pass)
			wantHeld(t, c)
		})
		t.Run(wait+" wait, a read fails", func(t *testing.T) {
			_, c := taken(t, st, t.Name()), queued(t, st)
			ended, cancel := context.WithCancel(t.Context())
			cancel()
			if err := c.Take(ended); !errors.Is(err, context.Canceled) {
				t.Fatalf("with an ended ctx: %v", err)
			}
			wantHeld(t, c)
		})
		t.Run(wait+" wait, the waiter before it gives up", func(t *testing.T) {
			_, before, c := taken(t, st, t.Name()), queued(t, st), queued(t, st)
			must(t, before.Free(expect.Context(t)))
			wake(t, st, c)
			wantHeld(t, c)
		})
		t.Run(wait+" wait, its own node is gone", func(t *testing.T) {
			holder, c := taken(t, st, t.Name()), queued(t, st)
			must(t, admin.Delete(stateOf(c).node, anyVersion))
			must(t, holder.Free(expect.Context(t)))
			taken(t, st, t.Name())
			wake(t, st, c)
			wantHeld(t, c)
		})
	}
}

func TestAcquire_HandOffInAnOldSession_SendsNoRenewal(t *testing.T) {
	t.Parallel()
	z, o := sharedServer(t)
	o.Tick = 2 * time.Second // the default, of which two are more than ttl/8
	other, ctx := storeOn(t, z.Addrs(), o), expect.Context(t)
	log := logRequests(t, z.Addrs()[0], other.queue("n"))
	l, st := withStore(t, []string{log.addr}, o)
	holder := taken(t, other, "n")
	s, err := st.pool.Enter(ctx, ttl)
	must(t, err)
	st.pool.Leave(s)
	within(t, waitLimit, "the session's proof is old", func() bool { return s.age() > ttl/8 })

	got := make(chan error, 1)
	go func() {
		_, err := l.Acquire(ctx, "n", lock.TTL(ttl), lock.NoRenew()) // so that no later renewal is counted
		got <- err
	}()
	within(t, waitLimit, "the waiter marks its node", func() bool { return log.count("multi") == 1 })
	must(t, holder.Free(ctx))
	granted(t, got)
	if n := log.count("multi") - 1; n != 1 {
		t.Errorf("the hand-off took %d transactions, want 1", n)
	}
}

func TestCanProveMore_GrantOlderThanTheSessionsProof_True(t *testing.T) {
	t.Parallel()
	z, o := sharedServer(t)
	st := storeOn(t, z.Addrs(), o)
	c := taken(t, st, "n")
	c.From = c.From.Add(-o.Tick / 2)
	if !st.CanProveMore(&c.Claim) {
		t.Error("the grant would not be renewed")
	}
}
