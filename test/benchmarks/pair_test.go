package benchmarks

import (
	"context"
	"flag"
	"runtime"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

var pairTable = &table{
	name: "Pair",
	columns: []column{
		{title: "p50 µs", format: "%.0f"},
		{title: "× bare", format: "%.2f", of: bare.name},
		{title: "allocations", format: "%.0f"},
	},
	rows: []contestant{bare, interlock, interlockEndless, redislockPeer, redsyncPeer, rueidislockPeer},
}

// BenchmarkPair is Acquire and Release by one caller, of a name that nobody else
// wants; each time another name.
func BenchmarkPair(b *testing.B) { pair(b, pairTable, server(b), 1024, pairSlice) }

const pairSlice = 30 * time.Millisecond

// pair is the benchmark on the store at addr, with so many names, and turns of
// slice.
func pair(b *testing.B, t *table, addr string, n int, slice time.Duration) {
	pairThen(b, t, addr, n, slice, func() {})
}

// pairThen calls then when every contestant has had a lock once.
func pairThen(b *testing.B, t *table, addr string, n int, slice time.Duration, then func()) {
	entries := enter(b, addr, t.rows, 1, false)
	for _, e := range entries {
		if err := e.pair(context.Background(), "first"); err != nil {
			b.Fatalf("%s: %v", e.name, err)
		}
	}
	then()
	names := manyNames("pair", n)
	took := make([]time.Duration, 0, 1<<16)
	inTurns(b, t, entries, func(ctx context.Context, e *entry) ([]float64, error) {
		for _, n := range names[:min(n, 32)] { // connections, scripts, caches
			if err := e.pair(ctx, n); err != nil {
				return nil, err
			}
		}
		took = took[:0]
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		for last, end := time.Now(), time.Now().Add(slice); last.Before(end); {
			if err := e.pair(ctx, names[len(took)%len(names)]); err != nil {
				return nil, err
			}
			now := time.Now()
			took = append(took, now.Sub(last))
			last = now
		}
		runtime.ReadMemStats(&after)
		slices.Sort(took)
		return []float64{micros(took[len(took)/2]), float64(after.Mallocs-before.Mallocs) / float64(len(took))}, nil
	})
}

var callersTable = &table{
	name:    "Callers",
	columns: callersColumns(bare),
	rows:    []contestant{bare, interlock, interlockEndless, redislockPeer, redsyncPeer, rueidislockPeer},
}

func callersColumns(bare contestant) []column {
	return []column{
		{title: "pairs/s", format: "%.0f"},
		{title: "× bare", format: "%.2f", of: bare.name},
	}
}

// BenchmarkCallers is the same by 32 callers of one client at once.
func BenchmarkCallers(b *testing.B) { callers(b, callersTable, server(b), 32, short) }

var manyCallersTable = &table{name: "ManyCallers", columns: callersColumns(bare), rows: []contestant{bare, interlock}}

// BenchmarkManyCallers is the same by 128.
func BenchmarkManyCallers(b *testing.B) { callers(b, manyCallersTable, server(b), 128, short) }

// Slices of a round, for stores in memory and for those whose disk makes a pair ten times as long.
const (
	short = 60 * time.Millisecond
	long  = 300 * time.Millisecond
)

var ring = flag.Int("ring", 16, "how many names each of many callers uses in turn")

// callers lets each contestant have n callers for a slice of each round.
func callers(b *testing.B, t *table, addr string, n int, slice time.Duration) {
	entries := enter(b, addr, t.rows, 1, false)
	names := manyNames("callers", n**ring)
	inTurns(b, t, entries, func(ctx context.Context, e *entry) ([]float64, error) {
		var (
			pairs  atomic.Int64
			failed atomic.Pointer[error]
			all    sync.WaitGroup
		)
		began := time.Now()
		for own := range slices.Chunk(names, *ring) {
			all.Go(func() {
				for i := 0; time.Since(began) < slice; i++ {
					if err := e.pair(ctx, own[i%len(own)]); err != nil {
						failed.Store(&err)
						return
					}
					pairs.Add(1)
				}
			})
		}
		all.Wait()
		if err := failed.Load(); err != nil {
			return nil, *err
		}
		return []float64{float64(pairs.Load()) / time.Since(began).Seconds()}, nil
	})
}

func manyNames(prefix string, n int) []string {
	names := make([]string, n)
	for i := range names {
		names[i] = prefix + ":" + strconv.Itoa(i)
	}
	return names
}

func micros(d time.Duration) float64 { return float64(d.Nanoseconds()) / 1e3 }
