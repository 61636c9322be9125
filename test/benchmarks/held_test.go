package benchmarks

import (
	"context"
	"runtime"
	"testing"
	"time"
)

var heldTable = &table{
	name: "Held",
	columns: []column{
		{title: "goroutines per lock", format: "%.2f"},
		{title: "heap per lock KiB", format: "%.2f"},
		{title: "stack per lock KiB", format: "%.2f"},
		{title: "requests per TTL/3", format: "%.0f"},
		{title: "writes per TTL/3", format: "%.0f"},
	},
	rows: []contestant{bareBatched, interlock, redislockPeer, redsyncPeer, rueidislockPeer},
}

// BenchmarkHeld is 2,000 locks of one client that renew themselves: what they
// cost this process, and what is sent for them in each third of a TTL. Requests
// that are written together are one flight. None of that depends on the round trip, and
// a proxy would add to the memory, so it runs on loopback.
func BenchmarkHeld(b *testing.B) {
	const ttl = 5 * time.Second
	locks, period := sized(2000, 20), sized(ttl/3, 0)
	addr := redisServer(b)
	names := manyNames("held", locks)
	var entries []*entry
	for _, row := range heldTable.rows {
		e := &entry{contestant: row}
		e.connect(b, addr, 1, options{ttl: ttl, renew: true, dial: e.wire.dial})
		entries = append(entries, e)
	}
	age()
	inTurns(b, &result{table: heldTable, rtt: loopback, rows: heldTable.rows}, entries, func(ctx context.Context, e *entry) ([]float64, error) {
		if err := e.pair(ctx, "held:first"); err != nil { // connections and scripts
			return nil, err
		}
		held := make([]hold, 0, locks)
		before, goroutines := settled(), runtime.NumGoroutine()
		for _, name := range names {
			h, err := e.clients[0].acquire(ctx, name)
			if err != nil {
				return nil, err
			}
			held = append(held, h)
		}
		after := settled()
		goroutines = runtime.NumGoroutine() - goroutines
		time.Sleep(period) // the first renewals
		requests, writes := e.wire.requests.Load(), e.wire.writes.Load()
		time.Sleep(period)
		values := []float64{
			float64(goroutines) / float64(locks),
			(float64(after.HeapAlloc) - float64(before.HeapAlloc)) / 1024 / float64(locks),
			(float64(after.StackInuse) - float64(before.StackInuse)) / 1024 / float64(locks),
			float64(e.wire.requests.Load() - requests),
			float64(e.wire.writes.Load() - writes),
		}
		for _, h := range held {
			if err := h.Release(ctx); err != nil {
				return nil, err
			}
		}
		return values, nil
	})
}

// settled is the state of memory with no garbage in it.
func settled() (m runtime.MemStats) {
	runtime.GC()
	runtime.GC()
	runtime.ReadMemStats(&m)
	return m
}
