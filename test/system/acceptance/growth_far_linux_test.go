package acceptance

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/test/internal/catalog"
	"github.com/interlock-go/lock/test/internal/latency"
)

const farRTT = 20 * time.Millisecond

// farWorkloads are in the order of the page's columns, which name their sizes.
var farWorkloads = []workload{
	{"free slots", 20, nil, func(ctx context.Context, l load) error {
		return l.each(l.n, func(i int, _ lock.Locker) error { // one Locker, so that it can batch them all
			return lock.Do(ctx, l.lockers[0], l.numbered(i), holdFor(0), lock.Slots(3))
		})
	}},
	{"slot waiters", 10, nil, slotWaiters},
	{"readers", 20, nil, readers},
	{"held locks", 50, nil, heldLocks},
}

// BenchmarkGrowthFar is BenchmarkGrowth with a round trip of 20 ms, on the stores that can be so
// far from their clients. -short runs it on Redis only.
func BenchmarkGrowthFar(b *testing.B) {
	for _, store := range slices.Sorted(maps.Keys(stores)) {
		if store == "file" || store == "kubernetes" || testing.Short() && store != "redis" {
			continue
		}
		b.Run(store, func(b *testing.B) {
			url, servers := growthURL(b, store, catalog.Options{Route: latency.Route(b, farRTT)}), watchServers(b)
			for i, w := range farWorkloads {
				b.Run(w.name, func(b *testing.B) {
					small, large := w.grow(b, servers, url, w.size(store))
					publish(b, "far", []string{store}, 1+i, fmt.Sprintf("%d → %d", small.time.Milliseconds(), large.time.Milliseconds()))
				})
			}
		})
	}
}

const jobTime = 200 * time.Millisecond

// BenchmarkGrowthFarSemaphore lets 50 Lockers run jobs on Slots(20) of the SQL table, with a round
// trip of 20 ms. A later caller can pass a waiter when two slots become free together, because each
// waiter claims its own.
func BenchmarkGrowthFarSemaphore(b *testing.B) {
	lockers, slots, rampUp, lasts := 50, 20, 2*time.Second, 5*time.Second
	setups := []struct{ store, setting string }{{"postgres+table", "max_connections=500"}, {"mysql+table", "--max-connections=500"}}
	if testing.Short() {
		lockers, slots, rampUp, lasts, setups = 3, 2, 0, jobTime, setups[:1]
	}
	for _, s := range setups {
		b.Run(s.store, func(b *testing.B) {
			url := growthURL(b, s.store, catalog.Options{Route: latency.Route(b, farRTT), Settings: []string{s.setting}})
			l := load{n: lockers, name: "semaphore", lockers: openWarm(b, url, lockers)}
			defer closeLockers(l.lockers)
			var atWork float64
			var passed int
			var lead time.Duration
			for b.Loop() {
				from := time.Now().Add(rampUp)
				grants, err := l.runJobs(bounded(b), slots, from.Add(lasts))
				must(b, err)
				atWork = slotsAtWork(grants, from, from.Add(lasts))
				passed, lead = mostPassed(grants, from)
			}
			b.ReportMetric(0, "ns/op")
			b.ReportMetric(atWork, "slots-at-work")
			b.ReportMetric(float64(passed), "most-passed")
			b.ReportMetric(float64(lead.Milliseconds()), "ms-passed-by")
		})
	}
}

// slotGrant is one job's use of a slot.
type slotGrant struct{ requested, granted time.Time }

// runJobs lets each Locker request one job after another until end.
func (l load) runJobs(ctx context.Context, slots int, end time.Time) ([]slotGrant, error) {
	var mu sync.Mutex
	var grants []slotGrant
	err := l.each(l.n, func(_ int, locker lock.Locker) (err error) {
		for requested := time.Now(); err == nil && requested.Before(end); requested = time.Now() {
			err = lock.Do(ctx, locker, l.name, func(context.Context, *lock.Handle) error {
				mu.Lock()
				grants = append(grants, slotGrant{requested, time.Now()})
				mu.Unlock()
				time.Sleep(jobTime)
				return nil
			}, lock.Slots(slots))
		}
		return err
	})
	return grants, err
}

// slotsAtWork is the average number of running jobs between from and to.
func slotsAtWork(grants []slotGrant, from, to time.Time) float64 {
	var worked time.Duration
	for _, g := range grants {
		began := g.granted.Sub(from)
		worked += max(0, min(began+jobTime, to.Sub(from))-max(began, 0))
	}
	return worked.Seconds() / to.Sub(from).Seconds()
}

// mostPassed returns the most grants that came before that of an earlier request, and their longest
// lead. It ignores requests before from, and within jobTime of each other: the network may reorder those.
func mostPassed(grants []slotGrant, from time.Time) (most int, lead time.Duration) {
	for _, waiter := range grants {
		passed := 0
		for _, g := range grants {
			if waiter.requested.After(from) && g.requested.Sub(waiter.requested) >= jobTime && g.granted.Before(waiter.granted) {
				passed, lead = passed+1, max(lead, waiter.granted.Sub(g.granted))
			}
		}
		most = max(most, passed)
	}
	return most, lead
}
