package acceptance

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/test/internal/catalog"
)

// load is one run of a workload: n units of work, through four Lockers.
type load struct {
	n       int
	url     string
	name    string
	lockers []lock.Locker
}

// workload is work that grows in one dimension.
type workload struct {
	name string
	n    int            // 0 for a workload that runs only on the stores of nOn
	nOn  map[string]int // for stores that differ
	run  func(context.Context, load) error
}

var workloads = []workload{
	{"waiters", 100, nil, func(ctx context.Context, l load) error { return l.queue(ctx, 0) }},
	{"readers", 100, map[string]int{"redis": 1000}, readers},
	{"slot waiters", 300, map[string]int{"s3": 100}, slotWaiters},
	{"held slots", 0, map[string]int{"redis": 1000}, func(ctx context.Context, l load) error {
		return l.holdAll(ctx, 64, func(int) string { return l.name }, lock.Slots(l.n))
	}},
	{"held locks", 1000, map[string]int{"redis": 10_000, "postgres": 250, "file": 250, "kubernetes": 100, "s3": 100}, heldLocks},
	{"names ever used", 500, map[string]int{"kubernetes": 100, "s3": 100}, func(ctx context.Context, l load) error {
		return l.each(32, func(i int, locker lock.Locker) error { return lock.Do(ctx, locker, l.numbered(i), holdFor(0)) })
	}},
	{"uses of one name", 200, map[string]int{"etcd": 2000, "s3": 100}, func(ctx context.Context, l load) error {
		return l.each(1, func(_ int, locker lock.Locker) error { return lock.Do(ctx, locker, l.name, holdFor(0)) })
	}},
	{"processes", 5, nil, func(ctx context.Context, l load) error { return l.processes(ctx) }},
}

func readers(ctx context.Context, l load) error {
	return l.holdAll(ctx, l.n, func(int) string { return l.name }, lock.Shared())
}

func slotWaiters(ctx context.Context, l load) error {
	return l.queue(ctx, 5*time.Millisecond, lock.Slots(10))
}

func heldLocks(ctx context.Context, l load) error { return l.holdAll(ctx, 64, l.numbered) }

// BenchmarkGrowth runs each workload at size N and at 10 N, on stock servers and with the
// documented minimal rights. -short divides the sizes by 50.
func BenchmarkGrowth(b *testing.B) {
	for _, store := range slices.Sorted(maps.Keys(stores)) {
		b.Run(store, func(b *testing.B) {
			url, servers := growthURL(b, store, catalog.Options{}), watchServers(b)
			for _, w := range workloads {
				n := w.size(store)
				if n == 0 {
					continue
				}
				b.Run(w.name, func(b *testing.B) {
					small, large := w.grow(b, servers, url, n)
					publish(b, "growth", []string{store, w.name}, 2, strconv.Itoa(n),
						fmt.Sprint(large.time.Milliseconds()), fmt.Sprintf("%.1f", large.time.Seconds()/small.time.Seconds()))
				})
			}
		})
	}
}

// growthURL starts a store.
func growthURL(b *testing.B, store string, o catalog.Options) string {
	d := deploy(b, stores[store], o)
	if d.Name == "redlock" {
		return catalog.WithQuery(d.URL, "quarantine=off")
	}
	return d.URL
}

func (w workload) size(store string) int {
	n := cmp.Or(w.nOn[store], w.n)
	if testing.Short() {
		return (n + 49) / 50
	}
	return n
}

// grow measures the workload at n and at 10 n. It skips b if the store lacks a feature.
func (w workload) grow(b *testing.B, servers *serverSet, url string, n int) (small, large cost) {
	for b.Loop() {
		var err error
		if small, err = w.measure(b, servers, url, n); err == nil {
			large, err = w.measure(b, servers, url, 10*n)
		}
		if errors.Is(err, lock.ErrUnsupported) {
			b.Skipf("%.200v", err)
		}
		if err != nil {
			b.Fatalf("%.1000v", err)
		}
	}
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(float64(small.time.Milliseconds()), "ms")
	b.ReportMetric(float64(large.time.Milliseconds()), "ms-at-10N")
	b.ReportMetric(large.mebibytes, "MiB-at-10N")
	b.ReportMetric(float64(large.connections), "connections-at-10N")
	b.ReportMetric(float64(large.cpu.Milliseconds()), "server-CPU-ms-at-10N")
	return small, large
}

func (w workload) measure(b *testing.B, servers *serverSet, url string, n int) (cost, error) {
	l := load{n: n, url: url, name: fmt.Sprintf("growth/%d", time.Now().UnixNano())}
	ctx := bounded(b)
	servers.idleSockets = min(servers.idleSockets, servers.sockets()) // an earlier client may still have been leaving
	l.lockers = openWarm(b, url, 4)
	defer closeLockers(l.lockers)
	m := startMeter(servers)
	err := w.run(ctx, l)
	return m.stop(), err
}

// openWarm opens n Lockers, each of which has had a lock. The caller must close them.
func openWarm(b *testing.B, url string, n int) []lock.Locker {
	ctx := bounded(b)
	l := load{n: n, lockers: make([]lock.Locker, n)}
	err := l.each(n, func(i int, _ lock.Locker) (err error) {
		if l.lockers[i], err = lock.Open(ctx, url); err != nil {
			return err
		}
		return lock.Do(ctx, l.lockers[i], "warm-up/"+strconv.Itoa(i), holdFor(0))
	})
	if err != nil {
		closeLockers(l.lockers)
		b.Fatalf("%.1000v", err)
	}
	return l.lockers
}

func closeLockers(lockers []lock.Locker) {
	var all sync.WaitGroup
	for _, l := range lockers {
		if l != nil {
			all.Go(func() { l.Close() })
		}
	}
	all.Wait()
}

func holdFor(d time.Duration) func(context.Context, *lock.Handle) error {
	return func(context.Context, *lock.Handle) error { time.Sleep(d); return nil }
}

func (l load) numbered(i int) string { return l.name + "/" + strconv.Itoa(i) }

// each divides the units of work among goroutines, and those among the Lockers.
func (l load) each(goroutines int, do func(i int, locker lock.Locker) error) error {
	errs := make([]error, goroutines)
	var all sync.WaitGroup
	for g := range goroutines {
		all.Go(func() {
			for i := g; i < l.n && errs[g] == nil; i += goroutines {
				errs[g] = do(i, l.lockers[g%len(l.lockers)])
			}
		})
	}
	all.Wait()
	return errors.Join(errs...)
}

// queue lets n goroutines ask for one name at once.
func (l load) queue(ctx context.Context, hold time.Duration, opts ...lock.Option) error {
	return l.each(l.n, func(_ int, locker lock.Locker) error { return lock.Do(ctx, locker, l.name, holdFor(hold), opts...) })
}

// holdAll takes n locks, then renews each, then releases each.
func (l load) holdAll(ctx context.Context, goroutines int, name func(int) string, opts ...lock.Option) error {
	held := make([]*lock.Handle, l.n)
	if err := l.each(goroutines, func(i int, locker lock.Locker) (err error) {
		held[i], err = locker.Acquire(ctx, name(i), opts...)
		return err
	}); err != nil {
		return err
	}
	return errors.Join(
		l.each(goroutines, func(i int, _ lock.Locker) error { return held[i].Confirm(ctx) }),
		l.each(goroutines, func(i int, _ lock.Locker) error { return held[i].Release(ctx) }))
}

// processes starts n commands for one name at once.
func (l load) processes(ctx context.Context) error {
	return l.each(l.n, func(int, lock.Locker) error {
		cmd := exec.CommandContext(ctx, command, "run", "--wait", timeout.String(), l.name, "--", "sleep", "0.02")
		cmd.Env = append(os.Environ(), "LOCK_URL="+l.url)
		if out, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	})
}
