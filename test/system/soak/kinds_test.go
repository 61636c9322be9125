//go:build unix

package soak

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/torture"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// TestKinds_Long exercises each kind of lock on each store, for some seconds or for INTERLOCK_SOAK.
func TestKinds_Long(t *testing.T) {
	all := maps.Clone(stores)
	all["memory"] = store{}
	only := os.Getenv("INTERLOCK_SOAK_STORE")
	for name, s := range all {
		if only != "" && only != name {
			continue
		}
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			o := torture.Options{URL: "memory://kinds"}
			if name != "memory" {
				o = s.start(t)
			}
			o.TTL, o.For, o.Seed, o.Servers, o.Late = ttl, expect.Lasts(t, "INTERLOCK_SOAK", 2*time.Second), seed(t), nil, 0
			g := open(t, o.URL).Guarantees()
			dies := name != "memory" // with its holder's process
			run := func(what string, has bool, do func(t *testing.T, o torture.Options) string) {
				if has {
					t.Run(what, func(t *testing.T) { t.Log(do(t, o)) })
				}
			}
			run("readers", g.Shared, readersAndWriter)
			run("slots", g.Slots && dies, func(t *testing.T, o torture.Options) string {
				return struck(tortured(t, o, torture.Slots))
			})
			run("slots and writer", g.Slots && g.Shared, slotsAndWriter)
			run("names", true, oppositeOrders)
			run("leaders", dies, func(t *testing.T, o torture.Options) string {
				r := tortured(t, o, torture.Leaders)
				return struck(r) + "; longest time without a leader " + r.Successor.String()
			})
		})
	}
}

const ttl = 2 * time.Second

func open(t *testing.T, url string) lock.Locker {
	t.Helper()
	l, err := lock.Open(t.Context(), url)
	must(t, err)
	t.Cleanup(func() { _ = l.Close() })
	return l
}

// tortured has processes do the same, of whom those that hold are killed and stopped.
func tortured(t *testing.T, o torture.Options, only string) *torture.Report {
	t.Helper()
	o.Only = only
	r, err := torture.Run(t.Context(), o)
	must(t, err)
	var text strings.Builder
	must(t, r.Write(&text))
	t.Logf("%s\n%s", only, text.String())
	if len(r.Violations) > 0 {
		t.Errorf("%s: there are violations", only)
	}
	return r
}

// struck is how often there was a holder, and how many were killed and stopped.
func struck(r *torture.Report) string {
	return fmt.Sprintf("%d holders, %d killed, %d stopped", r.Grants, r.Faults["kill -9"], r.Faults["stop"])
}

// visit is one acquisition.
type visit struct{ asked, got, left time.Time }

// visits takes the lock again and again until ctx ends.
func visits(ctx context.Context, t *testing.T, l lock.Locker, hold, rest time.Duration, opts ...lock.Option) (all []visit) {
	for ctx.Err() == nil {
		v := visit{asked: time.Now()}
		waiting, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
		h, err := l.Acquire(waiting, "readers", opts...)
		cancel()
		if err != nil {
			t.Errorf("Acquire of %v: %v", opts, err)
			return all
		}
		v.got = time.Now()
		time.Sleep(hold)
		v.left = time.Now()
		if err := h.Release(context.WithoutCancel(ctx)); err != nil {
			t.Errorf("Release: %v", err)
		}
		all = append(all, v)
		time.Sleep(rest)
	}
	return all
}

// readersAndWriter has 50 readers come all the time, and one writer. It waits for the
// readers that are there when it comes, and not for those who come all the time.
func readersAndWriter(t *testing.T, o torture.Options) string {
	var lockers [6]lock.Locker // the last is the writer's
	for i := range lockers {
		lockers[i] = open(t, o.URL)
		h, err := lockers[i].Acquire(expect.Context(t), "readers") // the first takes longer: it connects
		must(t, err)
		must(t, h.Release(t.Context()))
	}
	// So does the first wait, on a store that has connections for those who wait.
	first, err := lockers[0].Acquire(expect.Context(t), "readers")
	must(t, err)
	time.AfterFunc(300*time.Millisecond, func() { _ = first.Release(context.WithoutCancel(t.Context())) })
	second, err := lockers[5].Acquire(expect.Context(t), "readers")
	must(t, err)
	must(t, second.Release(t.Context()))
	// Holds are so long that no stall of the writer's request lets a reader pass it too
	// often.
	const hold = 500 * time.Millisecond
	ctx, cancel := context.WithTimeout(t.Context(), max(o.For, 2*(mostPassed+2)*hold))
	defer cancel()
	var readers [50][]visit
	var wg sync.WaitGroup
	for n, l := range lockers[:5] {
		for i := range 10 {
			wg.Go(func() {
				readers[10*n+i] = visits(ctx, t, l, hold+rand.N(hold), rand.N(50*time.Millisecond), lock.Shared())
			})
		}
	}
	writes := visits(ctx, t, lockers[5], time.Millisecond, 100*time.Millisecond)
	wg.Wait()
	reads := 0
	for _, all := range readers {
		reads += len(all)
	}
	var longest, beyond time.Duration
	for _, w := range writes {
		longest = max(longest, w.got.Sub(w.asked))
		free := w.asked // of those who came before
		for _, all := range readers {
			passed := 0
			for _, r := range all {
				if r.asked.Before(w.asked) && r.left.After(free) {
					free = r.left
				}
				if r.asked.After(w.asked) && r.got.Before(w.got) {
					passed++
				}
			}
			if passed > mostPassed {
				t.Errorf("in the %v for which the writer waited, a reader came and had the lock %d times", round(w.got.Sub(w.asked)), passed)
			}
		}
		beyond = max(beyond, w.got.Sub(free))
	}
	return fmt.Sprintf("%d reads, %d writes; longest wait %v, %v after the earlier readers", reads, len(writes), round(longest), round(beyond))
}

// mostPassed is how often a reader may have the lock while a writer's request is on its
// way into the queue, which takes a new caller some round trips.
const mostPassed = 3

func round(d time.Duration) time.Duration { return d.Round(time.Millisecond) }

// oppositeOrders has two callers take the same ten names, each in the other's order.
func oppositeOrders(t *testing.T, o torture.Options) string {
	ctx, cancel := context.WithTimeout(t.Context(), o.For)
	defer cancel()
	var names []string
	for i := range 10 {
		names = append(names, fmt.Sprintf("name/%d", i))
	}
	var counts [2]int
	var wg sync.WaitGroup
	for i := range counts {
		l, names := open(t, o.URL), slices.Clone(names)
		if i == 1 {
			slices.Reverse(names)
		}
		wg.Go(func() {
			for ctx.Err() == nil {
				waiting, cancel := context.WithTimeout(context.WithoutCancel(ctx), 30*time.Second)
				all, err := lock.All(waiting, l, names)
				cancel()
				if err != nil {
					t.Errorf("All: %v", err)
					return
				}
				if err := all.Release(context.WithoutCancel(ctx)); err != nil {
					t.Errorf("Release: %v", err)
				}
				counts[i]++
			}
		})
	}
	wg.Wait()
	return fmt.Sprintf("%d and %d acquisitions", counts[0], counts[1])
}

// slotsAndWriter has six workers share three slots, and a writer take the same name exclusively.
func slotsAndWriter(t *testing.T, o torture.Options) string {
	lockers := []lock.Locker{open(t, o.URL), open(t, o.URL), open(t, o.URL)}
	ctx, cancel := context.WithTimeout(t.Context(), o.For)
	defer cancel()
	var workers [6][]visit
	var wg sync.WaitGroup
	for i := range workers {
		wg.Go(func() { workers[i] = visits(ctx, t, lockers[i%2], 30*time.Millisecond, 0, lock.Slots(3)) })
	}
	writes := visits(ctx, t, lockers[2], 10*time.Millisecond, 100*time.Millisecond)
	wg.Wait()
	jobs := slices.Concat(workers[:]...)
	for _, w := range writes {
		if slices.ContainsFunc(jobs, func(j visit) bool { return j.got.Before(w.left) && w.got.Before(j.left) }) {
			t.Errorf("a slot was held beside the writer at %v", w.got)
		}
	}
	return fmt.Sprintf("%d jobs, %d writes", len(jobs), len(writes))
}
