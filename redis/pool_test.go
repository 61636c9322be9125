package redis

import (
	"context"
	"errors"
	"net"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/stores/redisconn"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// Who has time for a request, but not to make a connection first, gets a free lock all
// the same, if it tries again.
func TestLittleTimeAndAFarServer(t *testing.T) {
	s := startServer(t)
	p := proxied(t, s)
	l := openLocker(t, "redis://"+p.Addr())
	must(t, s.admin().ClientKillByFilter(t.Context(), "type", "normal", "skipme", "yes").Err())
	p.SetMode(faultproxy.Delay(150 * time.Millisecond)) // each way
	tries := 0
	within(t, 30*time.Second, "a free lock, with 550ms for each try and 300ms to the server and back", func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), 550*time.Millisecond)
		defer cancel()
		tries++
		h, err := l.TryAcquire(ctx, strconv.Itoa(tries))
		return err == nil && h.Release(t.Context()) == nil
	})
	t.Logf("the try %d had it", tries)
}

// timeless is a connection that knows no deadlines, as one through SSH.
type timeless struct{ net.Conn }

var errTimeless = errors.New("deadline not supported")

func (timeless) SetDeadline(time.Time) error      { return errTimeless }
func (timeless) SetReadDeadline(time.Time) error  { return errTimeless }
func (timeless) SetWriteDeadline(time.Time) error { return errTimeless }

func TestClientWithoutDeadlines(t *testing.T) {
	srv := startServer(t)
	client := goredis.NewClient(&goredis.Options{
		Addr: srv.Addr(), ReadTimeout: -2, WriteTimeout: -2, // what go-redis has for such connections
		Dialer: func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := new(net.Dialer).DialContext(ctx, network, addr)
			return timeless{conn}, err
		},
	})
	t.Cleanup(func() { client.Close() })
	s := onClient(t, client, Options{})
	must(t, s.lock(t, "n").Free(t.Context()))
}

// A password may come from a service that is slow. That holds up no caller whose ctx has
// ended.
func TestSlowCredentials(t *testing.T) {
	srv := startServer(t)
	var slow atomic.Bool
	client := goredis.NewClient(&goredis.Options{Addr: srv.Addr(), CredentialsProvider: func() (string, string) {
		if slow.Load() {
			select {
			case <-t.Context().Done():
			case <-time.After(time.Minute):
			}
		}
		return "", ""
	}})
	t.Cleanup(func() { client.Close() })
	l, err := New(t.Context(), client, Options{})
	must(t, err)
	t.Cleanup(func() { l.Close() })
	slow.Store(true)
	must(t, srv.admin().ClientKillByFilter(t.Context(), "type", "normal", "skipme", "yes").Err())
	time.Sleep(50 * time.Millisecond) // the client has heard of it then
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	began := time.Now()
	if _, err := l.TryAcquire(ctx, "n"); !errors.Is(err, lock.ErrUnavailable) {
		t.Errorf("%v", err)
	}
	if took := time.Since(began); took > 3*time.Second {
		t.Errorf("a call with 100ms took %v", took)
	}
}

// Renewals are seconds apart, and each new connection would cost several round trips.
func TestConnectionOutlivesARest(t *testing.T) {
	t.Parallel()
	srv := startServer(t)
	l, admin := openLocker(t, srv.url("")), srv.admin()
	received := func() string {
		return redisconn.InfoField(admin.Info(t.Context(), "stats").Val(), "total_connections_received")
	}
	h, err := l.Acquire(expect.Context(t), "n")
	must(t, err)
	before := received()
	time.Sleep(1200 * time.Millisecond) // so that the connection is checked before it is used
	must(t, h.Confirm(t.Context()))
	must(t, h.Release(t.Context()))
	if after := received(); after != before {
		t.Errorf("the server had received %s connections, and %s after a rest", before, after)
	}
}

// In an outage, held locks and waiters ask again and again. That must not flood the server that
// comes back with connections, nor the log with those that failed.
func TestFewDialsInAnOutage(t *testing.T) {
	srv := startServer(t)
	var dials atomic.Int64
	client := goredis.NewClient(&goredis.Options{Addr: srv.Addr(), DialerRetries: 1, Dialer: func(ctx context.Context, network, addr string) (net.Conn, error) {
		dials.Add(1)
		return new(net.Dialer).DialContext(ctx, network, addr)
	}})
	t.Cleanup(func() { client.Close() })
	l, err := New(t.Context(), client, Options{})
	must(t, err)
	t.Cleanup(func() { l.Close() })
	must(t, srv.Kill())
	time.Sleep(10 * time.Millisecond) // so that the connection is checked before it is used
	dials.Store(0)
	began := time.Now()
	for range 200 {
		if _, err := l.TryAcquire(t.Context(), "n"); !errors.Is(err, lock.ErrUnavailable) || !strings.Contains(err.Error(), "refused") {
			t.Errorf("%v", err)
		}
	}
	if n, most := dials.Load(), 10+2*int64(time.Since(began)/(100*time.Millisecond)); n > most {
		t.Errorf("%d connections were tried for 200 requests, want %d at most", n, most)
	}
	must(t, srv.Restart())
	h, err := l.Acquire(expect.Context(t), "n")
	must(t, err)
	must(t, h.Release(t.Context()))
}

// Sequential requests use one connection, whatever the client of the user does with its own.
func TestPoolReusesItsConnection(t *testing.T) {
	srv := startServer(t)
	var conns atomic.Int64
	client := goredis.NewClient(&goredis.Options{
		Addr:                     srv.Addr(),
		MaintNotificationsConfig: &maintnotifications.Config{Mode: maintnotifications.ModeEnabled}, // which can be had once
		Dialer: func(ctx context.Context, network, addr string) (net.Conn, error) {
			conns.Add(1)
			return new(net.Dialer).DialContext(ctx, network, addr)
		},
	})
	t.Cleanup(func() { client.Close() })
	pool := redisconn.NewPool(client, false)
	defer pool.Close()
	for range 2 {
		one, two := redisconn.Command("ping"), redisconn.Command("ping")
		pool.Send(t.Context(), &one)
		must(t, one.Err())
		pool.Send(t.Context(), &one, &two)
		must(t, errors.Join(one.Err(), two.Err()))
	}
	if n := conns.Load(); n != 1 {
		t.Errorf("%d connections for one request after the other", n)
	}
}

// A server closes connections that rest, or is restarted. The next request goes on a new one,
// with TLS too.
func TestClosedWhileItRested(t *testing.T) {
	t.Parallel()
	r := testserver.NeedRedis(t, testserver.RedisOptions{Own: true, TLS: true})
	c := r.Certs()
	url := r.URL() + "?ca=" + c.CA + "&cert=" + c.Cert + "&key=" + c.Key
	l, admin := openLocker(t, url), openStore(t, url)
	h, err := l.Acquire(expect.Context(t), "n")
	must(t, err)
	must(t, admin.conn.Redis.ClientKillByFilter(t.Context(), "type", "normal", "skipme", "yes").Err())
	time.Sleep(1200 * time.Millisecond) // so that the connection is checked before it is used
	must(t, h.Release(t.Context()))
}
