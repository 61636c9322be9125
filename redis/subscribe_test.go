package redis

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"net"
	"sync"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/stores/redisconn"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// deaf makes the connections that subscribe go silent, and no others.
type deaf struct {
	mu    sync.Mutex
	conns []*deafConn // those that have subscribed
	next  bool        // the next that does is silent from the start
	to    string      // where connections lead, if not where they are meant to
}

type deafConn struct {
	net.Conn
	d      *deaf
	silent chan struct{} // closed when nothing arrives any more
}

func (d *deaf) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	d.mu.Lock()
	addr = cmp.Or(d.to, addr)
	d.mu.Unlock()
	c, err := new(net.Dialer).DialContext(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	return &deafConn{Conn: c, d: d, silent: make(chan struct{})}, nil
}

func (c *deafConn) Write(p []byte) (int, error) {
	if bytes.Contains(p, []byte("\r\nsubscribe\r\n")) {
		c.d.mu.Lock()
		c.d.conns = append(c.d.conns, c)
		if c.d.next {
			c.d.next = false
			close(c.silent)
		}
		c.d.mu.Unlock()
	}
	return c.Conn.Write(p)
}

func (c *deafConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	select {
	case <-c.silent:
		if errors.Is(err, net.ErrClosed) {
			return n, err
		}
		var slow net.Error
		if errors.As(err, &slow) && slow.Timeout() {
			return n, err
		}
		return c.Read(p)
	default:
		return n, err
	}
}

func (d *deaf) client(t *testing.T, addr string) *goredis.Client {
	c := goredis.NewClient(&goredis.Options{Addr: addr, Dialer: d.dial, MaxRetries: -1, Protocol: 2})
	t.Cleanup(func() { c.Close() })
	return c
}

// A subscription that is cut off in silence is replaced, though nobody polls for
// long: hand-offs are told again.
func TestSilentSubscription(t *testing.T) {
	for _, fromTheStart := range []bool{false, true} {
		t.Run(map[bool]string{true: "from the start", false: "later"}[fromTheStart], func(t *testing.T) {
			t.Parallel()
			s := startServer(t)
			d := &deaf{next: fromTheStart}
			st := onClient(t, d.client(t, s.Addr()), Options{})
			held, waits := openStore(t, s.url("")).lock(t, "n"), st.enqueue(t, "n")
			if !fromTheStart {
				d.mu.Lock()
				close(d.conns[0].silent)
				d.mu.Unlock()
			}
			within(t, 20*time.Second, "another subscription", func() bool {
				d.mu.Lock()
				defer d.mu.Unlock()
				up, _ := st.conn.Sub.State()
				return len(d.conns) > 1 && up
			})
			waits.queue(t)
			must(t, held.Free(t.Context()))
			waits.takeOver(t)
		})
	}
}

// After an orderly failover the old master lives on, and with it a subscription
// that was made there. Waiters must not go on listening to it.
func TestSubscriptionFollowsTheMaster(t *testing.T) {
	t.Parallel()
	old, master := startServer(t), startServer(t)
	ctx := t.Context()
	d := &deaf{}
	client := d.client(t, old.Addr())
	waiter, err := New(ctx, client, Options{})
	must(t, err)
	t.Cleanup(func() { waiter.Close() })
	handOver := func(s *server) time.Duration {
		t.Helper()
		holder := openLocker(t, s.url(""))
		h, err := holder.Acquire(expect.Context(t), "n", lock.TTL(time.Minute))
		must(t, err)
		got := expect.InBackground(t, waiter, "n")
		admin := s.admin()
		within(t, 5*time.Second, "the waiter to queue", func() bool { return admin.ZCard(ctx, "interlock:{n}:queue").Val() == 1 })
		released := time.Now()
		must(t, h.Release(ctx))
		select {
		case w := <-got:
			if w != nil {
				must(t, w.Release(ctx))
			}
		case <-time.After(8 * time.Second):
			t.Fatal("waited 8s for the waiter to have a lock that was released")
		}
		return time.Since(released)
	}
	handOver(old)
	d.mu.Lock()
	d.to = master.Addr()
	d.mu.Unlock()
	must(t, old.admin().ClientKillByFilter(ctx, "type", "normal", "skipme", "yes").Err())
	within(t, 5*time.Second, "the client to reach the new master", func() bool {
		h, err := waiter.TryAcquire(ctx, "other")
		return err == nil && h.Release(ctx) == nil
	})
	handOver(master)
	within(t, 30*time.Second, "the waiter to be told of a release again", func() bool { return handOver(master) < redisconn.LookEvery/4 })
}
