//go:build linux

package reconnect

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/test/internal/catalog"
)

func TestBurst_FewConnectionsAreOpenedAndGivenBack_Long(t *testing.T) {
	forEachServerStore(t, false, testBurst)
}

func TestBurst_FewConnectionsAreOpenedAndGivenBack_Extra(t *testing.T) {
	forEachServerStore(t, true, testBurst)
}

func testBurst(t *testing.T, s catalog.Setup) {
	const (
		mostInBurst = 32 // S3 needs one for each request
		mostAtRest  = 3  // MongoDB monitors its server on two
	)
	d := s.Deploy(t, catalog.Options{})
	c, other := newClient(t, d), newClient(t, d)
	must(t, try(t, c))
	before := c.connections()
	c.setMode(faultproxy.Delay(2 * time.Millisecond))
	var callers sync.WaitGroup
	for i := range 200 {
		name := fmt.Sprint("burst", i)
		if i%4 == 0 { // its caller must wait
			h, err := other.Acquire(bounded(t), name)
			must(t, err)
			time.AfterFunc(time.Second, func() { _ = h.Release(t.Context()) })
		}
		callers.Go(func() {
			for range 3 {
				if err := lock.Do(bounded(t), c, name, func(context.Context, *lock.Handle) error { return nil }); err != nil {
					t.Error(err)
				}
			}
		})
	}
	during := peakConnections(c, callers.Wait)
	if during > mostInBurst {
		t.Errorf("%d connections during the burst, want at most %d", during, mostInBurst)
	}
	c.setMode(faultproxy.Refuse) // as a full server does
	ended := time.Now()
	for c.connections() > mostAtRest {
		if time.Since(ended) > 40*time.Second {
			t.Fatalf("%d connections are left", c.connections())
		}
		must(t, try(t, c)) // a trickle of calls must not keep them all in use
		time.Sleep(200 * time.Millisecond)
	}
	t.Logf("%d connections before, %d during, %d after %v", before, during, c.connections(), time.Since(ended).Round(time.Second))
}

func peakConnections(c *client, wait func()) (peak int) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		wait()
	}()
	for {
		peak = max(peak, c.connections())
		select {
		case <-done:
			return peak
		case <-time.After(5 * time.Millisecond):
		}
	}
}

func TestSlowServer_LoginsAreNotRepeated_Long(t *testing.T) {
	forEachServerStore(t, false, testSlowLogins)
}

func TestSlowServer_LoginsAreNotRepeated_Extra(t *testing.T) {
	forEachServerStore(t, true, testSlowLogins)
}

// Every answer takes 1.2 s, so a login takes longer than any request may. Once the Locker has
// connections, it must keep them.
func testSlowLogins(t *testing.T, s catalog.Setup) {
	const mostLogins = 12
	c := newClient(t, s.Deploy(t, catalog.Options{}))
	must(t, try(t, c))
	before := c.accepted()
	c.setMode(faultproxy.Delay(600 * time.Millisecond))
	for _, p := range c.proxies {
		p.Cut()
	}
	began := time.Now()
	for i := range 3 {
		h, err := c.Acquire(bounded(t), fmt.Sprint("slow", i))
		must(t, err)
		t.Logf("a grant after %v and %d connections", time.Since(began).Round(time.Second), c.accepted()-before)
		_ = h.Release(bounded(t))
		time.Sleep(2 * time.Second)
	}
	if logins := c.accepted() - before; logins > mostLogins {
		t.Errorf("%d connections were opened, want at most %d", logins, mostLogins)
	}
}

func TestOpen_ServerIsFull_NamesTheLimit_Long(t *testing.T) {
	for _, c := range []struct{ setup, setting, limit string }{
		{"postgres", "max_connections=5", "max_connections"},
		{"postgres-table", "max_connections=6", "max_connections"},
		{"mysql", "--max-connections=10", "max_connections"},
		{"mariadb-table", "--max-user-connections=3", "max_user_connections"},
		{"zookeeper", "maxClientCnxns=3", "maxClientCnxns"},
	} {
		t.Run(c.setup, func(t *testing.T) {
			t.Parallel()
			d := catalog.Named(c.setup).Deploy(t, catalog.Options{Settings: []string{c.setting}})
			var err error
			for i := 0; err == nil && i < 20; i++ {
				var l lock.Locker
				if l, err = d.Open(bounded(t), d.URL); err == nil {
					t.Cleanup(func() { _ = l.Close() })
					_, _ = l.TryAcquire(bounded(t), fmt.Sprint("full", i)) // it keeps a connection, if it gets one
				}
			}
			if !isTemporary(err) || !strings.Contains(err.Error(), c.limit) {
				t.Errorf("got %v, want ErrUnavailable that names %s", err, c.limit)
			}
		})
	}
}
