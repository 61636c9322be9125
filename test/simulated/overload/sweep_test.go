package overload

import (
	"flag"
	"fmt"
	"testing"

	"github.com/interlock-go/lock/internal/testrig/virtualtime"
)

var (
	firstSeed = flag.Uint64("first", 2000, "the first seed of TestSweep_Long")
	seeds     = flag.Uint64("seeds", 500, "how many workloads TestSweep_Long draws")
)

// outcome has the completed calls of each class of a workload, in both orders.
type outcome struct {
	workload
	strict, got []int
}

func compare(t *testing.T, w workload) outcome {
	o := outcome{workload: w}
	virtualtime.Test(t, func(t *testing.T) { o.strict = w.run(t, true) })
	virtualtime.Test(t, func(t *testing.T) { o.got = w.run(t, false) })
	return o
}

func (o outcome) String() string {
	return fmt.Sprintf("completed %v, in strict order %v: %v", o.got, o.strict, o.workload)
}

// hasLoser reports whether a class completes under 80 % of what it does in strict order, and at
// least 10 calls fewer. A class that overloads the lock by itself may lose if the total gains.
func (o outcome) hasLoser() bool {
	var strictTotal, total int
	for i := range o.classes {
		strictTotal += o.strict[i]
		total += o.got[i]
	}
	totalGains := 100*total > 105*strictTotal
	for i, c := range o.classes {
		loses := 10*o.got[i] < 8*o.strict[i] && o.strict[i]-o.got[i] >= 10
		mayLose := c.load > 1 && totalGains
		if loses && !mayLose {
			return true
		}
	}
	return false
}

// In these workloads, passes to the newest waiter take the turns of the patient callers. The seeds
// mean other workloads if draw changes.
func TestSweep_KnownSeeds_NoClassLoses(t *testing.T) {
	for _, seed := range []uint64{1123, 1171, 1237, 1382, 2059, 2076, 2097, 2333, 2377, 2413} {
		if o := compare(t, draw(seed)); o.hasLoser() {
			t.Error(o)
		}
	}
}

// Goroutines that wake at the same instant run in any order, so the counts vary a little between runs.
func TestSweep_Long(t *testing.T) {
	t.Run("locks", func(t *testing.T) { sweep(t, *seeds, draw) })
	t.Run("carts", func(t *testing.T) { sweep(t, *seeds/2, drawCarts) })
}

func sweep(t *testing.T, n uint64, draw func(seed uint64) workload) {
	var losers, overloaded, busy, strictBusy uint64
	for i := range n {
		o := compare(t, draw(*firstSeed+i))
		if o.hasLoser() {
			losers++
			t.Log(o)
		}
		if o.load <= 1.2 {
			continue
		}
		overloaded++
		if o.used(o.got) >= 0.8 {
			busy++
		}
		if o.used(o.strict) >= 0.8 {
			strictBusy++
		}
	}
	t.Logf("a class lost in %d of %d workloads", losers, n)
	t.Logf("%d of %d overloaded workloads used 80%% of the capacity, and %d in strict order", busy, overloaded, strictBusy)
	if 100*losers > 3*n || 100*busy < 85*overloaded {
		t.Error("want a loser in at most 3% of the workloads, and 80% of the capacity in 85% of the overloaded ones")
	}
}
