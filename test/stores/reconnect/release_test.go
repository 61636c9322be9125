//go:build linux

package reconnect

import (
	"context"
	"errors"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/test/internal/catalog"
)

// connectionSetups are those whose locks end with their connection.
var connectionSetups = []string{"postgres", "postgres-pgbouncer", "mysql"}

// releaseCase is a fault at the end of Do's function, so that only the release can notice it.
type releaseCase struct {
	name         string
	mode         faultproxy.Mode // of the holder's connection; new connections work
	endsSession  bool            // the server ends the session, and a rival takes the lock
	closesClient bool            // the holder's end of the connection is closed while the release waits
	slowLogin    bool            // new connections are answered late
	holdsAnother bool            // the session has a second lock
	options      []lock.Option
}

func TestDo_ConnectionFailsBeforeRelease_ReportsOnlyALoss(t *testing.T) {
	t.Parallel()
	semaphore, minHold := []lock.Option{lock.Slots(2)}, []lock.Option{lock.MinHold(timeout)}
	cases := []releaseCase{
		{name: "no fault"},
		{name: "reset", endsSession: true},
		{name: "reset, and a slow login", endsSession: true, slowLogin: true},
		{name: "reset of a semaphore", endsSession: true, options: semaphore},
		{name: "reset during MinHold", endsSession: true, options: minHold},
		{name: "silent end", mode: faultproxy.Blackhole, endsSession: true},
		{name: "silent end beside another lock", mode: faultproxy.Blackhole, endsSession: true, holdsAnother: true},
		{name: "silent end during MinHold", mode: faultproxy.Blackhole, endsSession: true, options: minHold},
		{name: "release is lost", mode: faultproxy.Blackhole},
		{name: "release is lost, and only the client is disconnected", mode: faultproxy.Blackhole, closesClient: true},
		{name: "answer is lost", mode: faultproxy.DropReplies},
		{name: "answer is lost beside another lock", mode: faultproxy.DropReplies, holdsAnother: true},
	}
	for _, setup := range connectionSetups {
		t.Run(setup, func(t *testing.T) {
			t.Parallel()
			d := catalog.Named(setup).Deploy(t, catalog.Options{Tuned: true, Pooler: []string{"default_pool_size = 60"}})
			rival := open(t, d.Setup, d.URL)
			var wg sync.WaitGroup // the cases mostly wait
			for _, c := range cases {
				wg.Go(func() { t.Run(c.name, func(t *testing.T) { c.run(t, d, rival) }) })
			}
			wg.Wait()
		})
	}
}

func (c releaseCase) run(t *testing.T, d *catalog.Deployment, rival lock.Locker) {
	addr := d.Servers[len(d.Servers)-1].Addr()
	proxy, direct := listen(t, "127.0.0.1:0", addr), listen(t, "127.0.0.1:0", addr)
	front := newForwarder(t, proxy.Addr())
	holder := open(t, d.Setup, strings.Replace(d.URL, addr, front.Addr().String(), 1))
	defer proxy.Close() // or Close would wait for the release
	if c.holdsAnother {
		other, err := holder.Acquire(bounded(t), "beside "+c.name)
		must(t, err)
		defer func() {
			if lost := other.Err() != nil; lost != c.endsSession {
				t.Errorf("the other lock has the error %v", other.Err())
			}
		}()
	}
	err := lock.Do(bounded(t), holder, c.name, func(ctx context.Context, _ *lock.Handle) error {
		closeEarlier := front.retarget(direct.Addr())
		if c.slowLogin {
			direct.SetMode(faultproxy.HoldReplies)
			context.AfterFunc(ctx, func() { time.AfterFunc(700*time.Millisecond, func() { direct.SetMode(faultproxy.Pass) }) })
		}
		proxy.SetMode(c.mode)
		if c.closesClient {
			context.AfterFunc(ctx, func() { time.AfterFunc(time.Second, closeEarlier) })
		}
		if !c.endsSession {
			return nil
		}
		proxy.Forget()
		var h *lock.Handle
		expect.Within(t, timeout, "the rival's lock", func() bool { // a waiter would give the holder time to notice
			h, _ = rival.TryAcquire(t.Context(), c.name)
			return h != nil
		})
		return h.Release(bounded(t))
	}, c.options...)
	if c.endsSession && !errors.Is(err, lock.ErrLost) {
		t.Errorf("got %v, want ErrLost", err)
	} else if !c.endsSession && err != nil {
		t.Errorf("got %v, although the lock was held until its release", err)
	}
}

// forwarder passes each new connection to its target of that moment.
type forwarder struct {
	net.Listener

	mu      sync.Mutex
	target  string
	clients []net.Conn
}

func newForwarder(t *testing.T, target string) *forwarder {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	t.Cleanup(func() { _ = listener.Close() })
	f := &forwarder{Listener: listener, target: target}
	go func() {
		for client, err := f.Accept(); err == nil; client, err = f.Accept() {
			f.serve(client)
		}
	}()
	return f
}

func (f *forwarder) serve(client net.Conn) {
	f.mu.Lock()
	defer f.mu.Unlock()
	server, err := net.DialTimeout("tcp", f.target, timeout)
	if err != nil {
		_ = client.Close()
		return
	}
	f.clients = append(f.clients, client)
	pipe := func(to, from net.Conn) {
		_, _ = io.Copy(to, from)
		_ = to.Close()
	}
	go pipe(server, client)
	go pipe(client, server)
}

// retarget sets the target, and returns a function that closes the connections from before.
func (f *forwarder) retarget(target string) (closeEarlier func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.target = target
	earlier := slices.Clone(f.clients)
	return func() {
		for _, client := range earlier {
			_ = client.Close()
		}
	}
}

// The release is the first statement to find that the server is read-only, unless a ping is quicker.
func TestDo_ReleaseFindsASwitchover_IsNoLoss(t *testing.T) {
	t.Parallel()
	for _, setup := range connectionSetups {
		t.Run(setup, func(t *testing.T) {
			t.Parallel()
			d := catalog.Named(setup).Deploy(t, catalog.Options{Tuned: true})
			url := d.URL
			if d.Page == "postgres" {
				url = catalog.WithQuery(url, "target_session_attrs=read-write")
			}
			l := open(t, d.Setup, url)
			defer setReadOnly(t, d, "off") // or Close would wait for the release
			var held *lock.Handle
			err := lock.Do(bounded(t), l, "n", func(_ context.Context, h *lock.Handle) error {
				h.Context() // from now on it keeps the first cause
				setReadOnly(t, d, "on")
				time.Sleep(50 * time.Millisecond) // Postgres signals its backends after pg_reload_conf has returned
				held = h
				return nil
			})
			if held == nil {
				t.Fatal(err)
			}
			if releasedFirst := errors.Is(context.Cause(held.Context()), lock.ErrReleased); releasedFirst && err != nil {
				t.Errorf("got %v, although the lock was held until its release", err)
			}
		})
	}
}
