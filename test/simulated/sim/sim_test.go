package sim

import (
	"fmt"
	"testing"
	"time"

	"github.com/interlock-go/lock/internal/testrig/expect"
)

// today is how a world is by default.
var today = Options{
	For:   3 * time.Minute,
	Lines: 80,
	// Who waits behind another goroutine of its Locker is told what that one heard
	// last, which is some seconds old if connections have fallen silent since.
	Ignored: []Rule{RuleHeld},
}

// mended are worlds in which a fault was found that is mended now.
var mended = []struct {
	seed    uint64
	servers int
	faults  []Fault
	fault   string
}{
	{1, 3, []Fault{Late}, "Redlock frees the lock that it has just won"},
	{1, 3, []Fault{Jump, Pause}, "two holders on Redlock, with servers that stop and clocks that jump"},
	{8, 1, []Fault{Pause}, "a Redis that goes on after a pause takes a lock for one who has long left"},
	{2, 1, []Fault{Forget}, "a released lock stays at the server, since connections are silent"},
}

func TestWhatWasFoundOnce_Long(t *testing.T) {
	for _, w := range mended {
		t.Run(fmt.Sprint(w.seed, " ", w.fault), func(t *testing.T) {
			o := today
			o.Servers, o.Faults = w.servers, w.faults
			if r := Run(t, w.seed, o); r.Failure != nil {
				t.Error(r.Failure)
			}
		})
	}
}

func TestWorlds(t *testing.T) {
	expect.Slow(t)
	worlds, grants, virtual := 0, 0, time.Duration(0)
	for seed := range seeds(t, worldSeeds) {
		r := live(t, seed)
		worlds, grants, virtual = worlds+1, grants+r.Grants, virtual+r.Virtual
		if t.Failed() {
			break
		}
	}
	t.Logf("%d worlds, %d grants in %v of virtual time", worlds, grants, virtual.Round(time.Second))
}

func live(t *testing.T, seed uint64) Result {
	o := today
	o.Jobs = seed%3 == 0 // not in all: their requests find silent connections for the other callers
	r := Run(t, seed, o)
	if r.Failure != nil {
		t.Errorf("%v\n\nagain: INTERLOCK_SIM_SEED=%d go test -count=1 -run TestWorlds ./test/simulated/sim", r.Failure, seed)
	}
	return r
}

// TestRulesAreLookedAfter has a server evict locks.
func TestRulesAreLookedAfter(t *testing.T) {
	o := today
	o.Servers, o.Faults, o.Ignored = 1, []Fault{Evict}, nil
	seen := make(map[Rule]bool)
	for seed := range uint64(20) {
		if r := Run(t, seed, o); r.Failure != nil {
			seen[r.Failure.Rule] = true
		}
		if seen[RuleOne] && seen[RuleKeep] {
			return
		}
	}
	t.Errorf("a server evicted locks, and in 20 worlds only this was seen: %v", seen)
}
