package acceptance

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/test/catalog"
)

var update = flag.Bool("update", false, "write the result of BenchmarkGrowth into docs/scaling.md")

// load is one run of a workload: n units of work, through four Lockers.
type load struct {
	n       int
	url     string
	name    string
	lockers [4]lock.Locker
}

// workload is work that grows in one dimension.
type workload struct {
	name string
	n    int
	nOn  map[string]int // for stores that differ
	run  func(context.Context, load) error
}

var workloads = []workload{
	{"waiters", 100, nil, func(ctx context.Context, l load) error { return l.queue(ctx, 0) }},
	{"readers", 100, map[string]int{"redis": 1000}, func(ctx context.Context, l load) error {
		return l.holdAll(ctx, l.n, func(int) string { return l.name }, lock.Shared())
	}},
	{"slot waiters", 300, nil, func(ctx context.Context, l load) error { return l.queue(ctx, 5*time.Millisecond, lock.Slots(10)) }},
	{"held locks", 1000, map[string]int{"redis": 10_000, "postgres": 250, "file": 250, "kubernetes": 100}, func(ctx context.Context, l load) error {
		return l.holdAll(ctx, 64, l.numbered)
	}},
	{"names ever used", 500, map[string]int{"kubernetes": 100}, func(ctx context.Context, l load) error {
		return l.each(32, func(i int, locker lock.Locker) error { return lock.Do(ctx, locker, l.numbered(i), holdFor(0)) })
	}},
	{"uses of one name", 200, map[string]int{"etcd": 2000}, func(ctx context.Context, l load) error {
		return l.each(1, func(_ int, locker lock.Locker) error { return lock.Do(ctx, locker, l.name, holdFor(0)) })
	}},
	{"processes", 5, nil, func(ctx context.Context, l load) error { return l.processes(ctx) }},
}

// BenchmarkGrowth runs each workload at size N and at 10 N, on stock servers and with the
// documented minimal rights. -short divides the sizes by 50.
func BenchmarkGrowth(b *testing.B) {
	var table strings.Builder
	table.WriteString("| store | work | N | ms | ms at 10 N | factor | client MiB | connections | server CPU ms |\n|---|---|---:|---:|---:|---:|---:|---:|---:|\n")
	for _, store := range slices.Sorted(maps.Keys(stores)) {
		b.Run(store, func(b *testing.B) {
			d := deploy(b, stores[store], catalog.Options{})
			if d.Name == "redlock" {
				d.URL += "?quarantine=off"
			}
			rows := ""
			for b.Loop() {
				rows = grow(b, store, d.URL)
			}
			table.WriteString(rows)
		})
	}
	fmt.Print(table.String())
	if *update && !b.Failed() {
		const page = "../../docs/scaling.md"
		block := regexp.MustCompile(`(?s)(<!-- growth: [^\n]*\n).*?(<!-- /growth -->)`)
		writeFile(b, page, block.ReplaceAllString(readFile(b, page), "${1}"+table.String()+"${2}"), 0o644)
	}
}

// grow returns the table's rows for one store.
func grow(b *testing.B, store, url string) string {
	var rows strings.Builder
	servers := watchServers(b)
	for _, w := range workloads {
		n, ok := w.nOn[store]
		if !ok {
			n = w.n
		}
		if testing.Short() {
			n = max(n/50, 1)
		}
		small, err := w.measure(b, servers, url, n)
		if errors.Is(err, lock.ErrUnsupported) {
			continue
		}
		large, errLarge := w.measure(b, servers, url, 10*n)
		if err := errors.Join(err, errLarge); err != nil {
			b.Errorf("%s: %.1000v", w.name, err)
		}
		fmt.Fprintf(&rows, "| %s | %s | %d | %d | %d | %.1f | %.0f → %.0f | %d → %d | %d → %d |\n", store, w.name, n,
			small.time.Milliseconds(), large.time.Milliseconds(), large.time.Seconds()/small.time.Seconds(),
			small.mebibytes, large.mebibytes, small.connections, large.connections, small.cpu.Milliseconds(), large.cpu.Milliseconds())
	}
	return rows.String()
}

func (w workload) measure(b *testing.B, servers *serverSet, url string, n int) (cost, error) {
	l := load{n: n, url: url, name: fmt.Sprintf("growth/%d", time.Now().UnixNano())}
	ctx := bounded(b)
	servers.idleSockets = min(servers.idleSockets, servers.sockets()) // an earlier client may still have been leaving
	for i := range l.lockers {
		l.lockers[i] = open(b, url)
		defer l.lockers[i].Close()
		must(b, lock.Do(ctx, l.lockers[i], "warm-up", holdFor(0)))
	}
	m := startMeter(servers)
	err := w.run(ctx, l)
	return m.stop(), err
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
