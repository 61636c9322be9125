//go:build unix

package soak

import (
	"context"
	"runtime"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/test/internal/catalog"
	"github.com/interlock-go/lock/test/internal/latency"
)

const (
	stallLasts     = 12 * time.Second
	stallRoundTrip = 20 * time.Millisecond
)

// The stores run one after another, since goroutines and memory are those of the process.
func TestStall_ManyLocksAreKept_Long(t *testing.T) {
	for _, name := range []string{"redis", "redlock", "etcd", "zookeeper", "postgres", "postgres-table", "mariadb-table"} {
		t.Run(name, func(t *testing.T) {
			locks := 20_000
			if name == "postgres" {
				locks = 3200 // half of a stock server's lock table
			}
			l, setMode := openDistant(t, catalog.Named(name))
			keepThroughStall(t, holdMany(t, l, locks), setMode)
			began := time.Now()
			err := l.Close() // it fails if it leaves any lock to expire
			t.Logf("Close returned %v after %v", err, time.Since(began))
			if slices.Contains([]string{"redis", "etcd", "postgres"}, name) { // the others need idle processors
				must(t, err)
			}
		})
	}
}

func openDistant(t *testing.T, setup catalog.Setup) (_ lock.Locker, setMode func(faultproxy.Mode)) {
	var proxies []*faultproxy.Proxy
	distant := latency.Route(t, stallRoundTrip)
	d := setup.Deploy(t, catalog.Options{Route: func(addr string) string {
		p, err := faultproxy.New(distant(addr))
		must(t, err)
		t.Cleanup(p.Close)
		proxies = append(proxies, p)
		return p.Addr()
	}})
	url := d.URL
	if setup.Name == "redlock" {
		url = catalog.WithQuery(url, "quarantine=off") // its servers are new
	}
	l, err := d.Open(expect.Context(t), url)
	must(t, err)
	t.Cleanup(func() { l.Close() })
	return l, func(m faultproxy.Mode) {
		for _, p := range proxies {
			p.SetMode(m)
		}
	}
}

func holdMany(t *testing.T, l lock.Locker, n int) []*lock.Handle {
	const callers = 500
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	t.Cleanup(cancel)
	held := make([]*lock.Handle, n)
	errs := make([]error, callers)
	var wg sync.WaitGroup
	for caller := range callers {
		wg.Go(func() {
			for i := caller; i < n && errs[caller] == nil; i += callers {
				held[i], errs[caller] = l.Acquire(ctx, "order/"+strconv.Itoa(i))
			}
		})
	}
	wg.Wait()
	for _, err := range errs {
		must(t, err)
	}
	return held
}

func keepThroughStall(t *testing.T, held []*lock.Handle, setMode func(faultproxy.Mode)) {
	// A round of renewals shows how old a lock gets. The stall begins when one is nearly that old again.
	usual := watchLocks(held, lock.DefaultTTL*2/5)
	before := measureUsage()
	for end := time.Now().Add(lock.DefaultTTL / 3); leastLeft(held) > usual+time.Second/2 && time.Now().Before(end); {
		time.Sleep(100 * time.Millisecond)
	}
	atStart := leastLeft(held)
	setMode(faultproxy.Delay(time.Hour))
	time.Sleep(stallLasts)
	during := runtime.NumGoroutine()
	setMode(faultproxy.Pass)
	least := watchLocks(held, lock.DefaultTTL-stallLasts) // by then each lock was renewed or lost
	t.Logf("the oldest of %d locks had %v left when the stall began, and %v at worst", len(held), atStart, least)
	if lost := slices.DeleteFunc(slices.Clone(held), func(h *lock.Handle) bool { return h.Err() == nil }); len(lost) > 0 {
		t.Fatalf("%d of %d locks were lost, and %d goroutines remain: %v", len(lost), len(held), runtime.NumGoroutine(), lost[0].Err())
	}
	after := measureUsage()
	for end := time.Now().Add(time.Minute); after.exceeds(before) && time.Now().Before(end); after = measureUsage() {
		time.Sleep(time.Second)
	}
	t.Logf("before: %+v; in the stall: %d goroutines; after: %+v", before, during, after)
	if after.exceeds(before) || leastLeft(held) <= 0 {
		t.Error("want goroutines and memory back at their level, and all locks held")
	}
}

func leastLeft(held []*lock.Handle) time.Duration {
	least := lock.DefaultTTL
	for _, h := range held {
		least = min(least, time.Until(h.Deadline()))
	}
	return least.Round(time.Millisecond)
}

// watchLocks returns the lowest result of leastLeft during d.
func watchLocks(held []*lock.Handle, d time.Duration) time.Duration {
	least := lock.DefaultTTL
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(250 * time.Millisecond) {
		least = min(least, leastLeft(held))
	}
	return least
}

type usage struct {
	goroutines int
	heapMiB    uint64
}

func measureUsage() usage {
	var m runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&m)
	return usage{runtime.NumGoroutine(), m.HeapAlloc >> 20}
}

// exceeds allows for idle workers, and for pooled connections, each with four goroutines in the proxies.
func (u usage) exceeds(level usage) bool {
	return u.goroutines > level.goroutines+100 || u.heapMiB > level.heapMiB*5/4+4
}
