package benchmarks

import (
	"context"
	"sync"
	"testing"
	"time"
)

var (
	contendedTable = &table{name: "RedisContended", columns: contendedColumns, rows: contenders}
	crowdTable     = &table{name: "RedisCrowd", columns: contendedColumns, rows: contenders}

	contenders       = []contestant{baton, interlock, redislockPeer, redsyncPeer, rueidislockPeer}
	contendedColumns = []column{
		{title: "acquisitions/s", format: "%.0f"},
		{title: "× baton", format: "%.2f", of: baton.name},
		{title: "longest wait ms", format: "%.0f"},
		{title: "longest ever ms", format: "%.0f", worst: true},
		{title: "Jain's index", format: "%.3f"},
		{title: requestsEach, format: "%.1f"},
	}
)

const requestsEach = "requests each"

// counts reports whether a table of contended locks tells what was sent.
func (t *table) counts() bool { return t.columns[len(t.columns)-1].title == requestsEach }

// contend is clients that take one name again and again, and hold it for the table's time.
func contend(t *table, clients int) workload {
	return workload{table: t, clients: clients, callers: 1, measure: measureContention}
}

func measureContention(b *testing.B, r *result, entries []*entry) {
	slice := r.turn(max(300*time.Millisecond, 100*r.hold))
	warmUp(b, r, entries, func(ctx context.Context, e *entry) error {
		e.prepare(b)
		_, err := e.scramble(ctx, 1, r.hold) // once each
		return err
	})
	inTurns(b, r, entries, func(ctx context.Context, e *entry) ([]float64, error) {
		before := e.wire.requests.Load()
		s, err := e.scramble(ctx, slice, r.hold)
		requests := e.wire.requests.Load() - before
		longest := micros(s.longest) / 1e3
		values := []float64{s.total / s.took.Seconds(), longest, longest, s.jain(len(e.clients))}
		if r.counts() {
			values = append(values, float64(requests)/s.total)
		}
		return values, err
	})
}

// giveUpAfter bounds a wait that began before a slice's end.
const giveUpAfter = 2 * time.Second

// scramble is what came of one slice.
type scramble struct {
	total, squares float64 // of the clients' shares
	longest        time.Duration
	took           time.Duration
}

// jain is 1 if all had the same share, and 1/n if one had all.
func (s scramble) jain(clients int) float64 {
	return s.total * s.total / (float64(clients) * s.squares)
}

func (e *entry) scramble(ctx context.Context, slice, holdFor time.Duration) (scramble, error) {
	ctx, cancel := context.WithTimeout(ctx, slice+giveUpAfter+100*e.rtt)
	defer cancel()
	var (
		mu  sync.Mutex
		sum scramble
		bad error
		all sync.WaitGroup
	)
	start := time.Now()
	for _, c := range e.clients {
		all.Go(func() {
			var share float64
			var longest time.Duration
			var err error
			for began := start; began.Sub(start) < slice; began = time.Now() {
				var h hold
				h, err = c.acquire(ctx, e.lock)
				longest = max(longest, time.Since(began))
				if err == nil {
					time.Sleep(holdFor)
					err = h.Release(context.WithoutCancel(ctx))
				}
				if err != nil {
					break
				}
				share++
			}
			mu.Lock()
			defer mu.Unlock()
			if err != nil && ctx.Err() == nil { // else it starved, as the longest wait tells
				bad = err
			}
			sum.total += share
			sum.squares += share * share
			sum.longest = max(sum.longest, longest)
		})
	}
	all.Wait()
	sum.took = time.Since(start)
	return sum, bad
}
