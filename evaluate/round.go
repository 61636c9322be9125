package evaluate

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/interlock-go/lock"
)

const (
	// maxWarmUp limits each measurement of the warm-up.
	maxWarmUp = 2 * time.Second
	// latencyTurns is how many turns each row gets within a round's measurement of latency.
	latencyTurns = 4
)

// row collects the samples of a Locker, either with tokens or without.
type row struct {
	*benchmark
	name string
	opts []lock.Option

	pairs   []time.Duration
	rates   map[int][]float64    // by the number of callers
	figures map[string][]float64 // by column, one for each round; 0 if it was not measured

	handOffs    []time.Duration
	jain        []float64
	longestWait time.Duration
}

func newRow(b *benchmark, name string, opts ...lock.Option) *row {
	return &row{benchmark: b, name: name, opts: opts, rates: map[int][]float64{}, figures: map[string][]float64{}}
}

func (r *row) record(column string, figure float64) {
	r.figures[column] = append(r.figures[column], figure)
}

// duration gives each round one vote. Among all samples, the fast rounds would have more.
func (r *row) duration(column string) time.Duration {
	return time.Duration(measured(r.figures[column]))
}

// newRows returns the rows of all Lockers, sorted by Locker.
func newRows(lockers map[string]lock.Locker, o *Options) (rows []*row) {
	for i, name := range slices.Sorted(maps.Keys(lockers)) {
		b := newBenchmark(name, lockers[name], o)
		b.number = i
		rows = append(rows, b.plain)
		if b.result.Guarantees.Fencing != lock.FencingNone {
			rows = append(rows, b.token)
		}
	}
	return rows
}

// benchmarksOf returns the benchmark of each Locker, in the order of rows.
func benchmarksOf(rows []*row) (all []*benchmark) {
	for _, r := range rows {
		all = append(all, r.benchmark)
	}
	return slices.Compact(all)
}

// warmUp runs a round that takes a quarter of the time of all the others. It opens connections,
// creates the names, and lets a JVM compile. Only its errors count.
func warmUp(ctx context.Context, rows []*row, o Options) {
	o.For = min(time.Duration(o.Rounds)*min(o.For/4, maxWarmUp), maxWarmUp)
	all, lockers := benchmarksOf(rows), map[string]lock.Locker{}
	for _, b := range all {
		lockers[b.result.Name] = b.lockers[0]
	}
	discarded := newRows(lockers, &o)
	probeAll(ctx, benchmarksOf(discarded))
	runRound(ctx, discarded, &o)
	for i, b := range benchmarksOf(discarded) {
		all[i].result.Failed, all[i].givenUp = b.result.Failed, cmp.Or(all[i].givenUp, b.givenUp)
	}
}

// runRound takes one measurement on all rows before the next, so that the figures which are
// compared are close in time.
func runRound(ctx context.Context, rows []*row, o *Options) {
	all := benchmarksOf(rows)
	// After an error a row skips the other uncontended measurements: each could wait for a timeout.
	failed := map[*row]bool{}
	uncontended := func(r *row, measure func(context.Context) error) {
		failed[r] = failed[r] || !r.run(ctx, measure)
	}

	pairs, spent := map[*row][]time.Duration{}, map[*row]time.Duration{}
	for turn := range latencyTurns {
		for _, r := range inOrder(rows, turn) {
			left := o.For*time.Duration(turn+1)/latencyTurns - spent[r]
			if left <= 0 { // a slow store gets fewer turns, not more time
				continue
			}
			uncontended(r, func(ctx context.Context) error {
				began := time.Now()
				samples, err := r.latency(ctx, left)
				pairs[r], spent[r] = append(pairs[r], samples...), spent[r]+time.Since(began)
				return err
			})
		}
	}
	for callers := 1; callers < o.Callers; callers *= 2 {
		for _, b := range all {
			uncontended(b.plain, func(ctx context.Context) error {
				_, err := b.plain.throughput(ctx, callers)
				return err
			})
		}
	}
	for _, r := range rows {
		var rate float64
		uncontended(r, func(ctx context.Context) (err error) {
			rate, err = r.throughput(ctx, o.Callers)
			return err
		})
		r.pairs = append(r.pairs, pairs[r]...)
		r.record(columnP50, float64(quantile(pairs[r], 0.5)))
		r.record(columnMany, rate)
	}
	for _, r := range rows {
		r.run(ctx, r.contended)
	}
	for _, r := range rows {
		r.run(ctx, r.handOff)
	}
	if o.Work == nil {
		return
	}
	for _, b := range all {
		b.run(ctx, func(ctx context.Context) error { return b.work(ctx, columnWorkMany, o.Callers) })
	}
	for _, b := range all {
		b.run(ctx, func(ctx context.Context) error { return b.work(ctx, columnWorkOneName, 1) })
	}
}

// inOrder reverses the rows for every second turn, so that a steady drift favours none of them.
func inOrder(rows []*row, turn int) []*row {
	rows = slices.Clone(rows)
	if turn%2 == 1 {
		slices.Reverse(rows)
	}
	return rows
}
