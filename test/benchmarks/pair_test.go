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
	name: "RedisPair",
	columns: []column{
		{title: "p50 µs", format: "%.0f"},
		{title: "× bare", format: "%.2f", of: bare.name},
		{title: "allocations", format: "%.0f"},
	},
	rows: []contestant{bare, interlock, interlockEndless, redislockPeer, redsyncPeer, rueidislockPeer},
}

const pairSlice = 30 * time.Millisecond

// pair is Acquire and Release by one caller, of a name that nobody else wants; each time another
// name. The contestants have turns of slice.
func pair(t *table, slice time.Duration) workload { return pairAfter(t, slice, func(*testing.B) {}) }

// pairAfter calls fault when every contestant has had each lock once.
func pairAfter(t *table, slice time.Duration, fault func(*testing.B)) workload {
	return workload{table: t, clients: 1, callers: 1, measure: func(b *testing.B, r *result, entries []*entry) {
		measurePair(b, r, entries, slice, fault)
	}}
}

func measurePair(b *testing.B, r *result, entries []*entry, slice time.Duration, fault func(*testing.B)) {
	names := manyNames("pair", *ring)
	warmUp(b, r, entries, func(ctx context.Context, e *entry) error {
		for _, name := range names {
			if err := e.pair(ctx, name); err != nil {
				return err
			}
		}
		return nil
	})
	fault(b)
	slice = r.turn(slice)
	took := make([]time.Duration, 0, 1<<16)
	inTurns(b, r, entries, func(ctx context.Context, e *entry) ([]float64, error) {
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
	name:    "RedisCallers",
	columns: callersColumns(bare),
	rows:    []contestant{bare, interlock, interlockEndless, redislockPeer, redsyncPeer, rueidislockPeer},
}

func callersColumns(bare contestant) []column {
	return []column{
		{title: "pairs/s", format: "%.0f"},
		{title: "× bare", format: "%.2f", of: bare.name},
	}
}

var manyCallersTable = &table{name: "RedisManyCallers", columns: callersColumns(bare), rows: []contestant{bare, interlock}}

// Slices of a round, for stores in memory and for those whose disk makes a pair ten times as long.
const (
	short = 60 * time.Millisecond
	long  = 300 * time.Millisecond
)

var ring = flag.Int("ring", 16, "how many names each caller uses in turn")

// callers lets each contestant have n callers for a slice of each round.
func callers(t *table, n int, slice time.Duration) workload {
	each := sized(*ring, 1)
	names := slices.Collect(slices.Chunk(manyNames("callers", n*each), each))
	return workload{table: t, clients: 1, callers: n, measure: func(b *testing.B, r *result, entries []*entry) {
		warmUp(b, r, entries, func(ctx context.Context, e *entry) error {
			_, err := e.callAtOnce(ctx, names, func(done int) bool { return done < each })
			return err
		})
		turn := r.turn(slice)
		inTurns(b, r, entries, func(ctx context.Context, e *entry) ([]float64, error) {
			began := time.Now()
			pairs, err := e.callAtOnce(ctx, names, func(done int) bool { return done == 0 || time.Since(began) < turn })
			return []float64{float64(pairs) / time.Since(began).Seconds()}, err
		})
	}}
}

// callAtOnce runs a caller for each list of names, and returns how many locks they had.
func (e *entry) callAtOnce(ctx context.Context, names [][]string, more func(done int) bool) (int64, error) {
	var (
		pairs  atomic.Int64
		failed atomic.Pointer[error]
		all    sync.WaitGroup
	)
	for _, own := range names {
		all.Go(func() {
			for i := 0; more(i); i++ {
				if err := e.pair(ctx, own[i%len(own)]); err != nil {
					failed.Store(new(err))
					return
				}
				pairs.Add(1)
			}
		})
	}
	all.Wait()
	if err := failed.Load(); err != nil {
		return 0, *err
	}
	return pairs.Load(), nil
}

func manyNames(prefix string, n int) []string {
	names := make([]string, n)
	for i := range names {
		names[i] = prefix + ":" + strconv.Itoa(i)
	}
	return names
}

func micros(d time.Duration) float64 { return float64(d.Nanoseconds()) / 1e3 }
