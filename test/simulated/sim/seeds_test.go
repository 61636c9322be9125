package sim

import (
	"iter"
	"math/rand/v2"
	"regexp"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/stores/memstore"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// The simulators play the seeds from 1 to these.
const (
	engineSeeds = 200
	leaseSeeds  = 100
	spreadSeeds = 12
	moveSeeds   = 40
	worldSeeds  = 3
	shortSeeds  = 4 // with -short
)

// seeds returns the seeds from 1 to n. INTERLOCK_SIM_SEED=42 selects one, and INTERLOCK_SIM=10m
// new ones for that long.
func seeds(t *testing.T, n uint64) iter.Seq[uint64] {
	only, lasts := expect.Seed(t, "INTERLOCK_SIM_SEED"), expect.Lasts(t, "INTERLOCK_SIM", 0)
	if testing.Short() {
		n = shortSeeds
	}
	return func(yield func(uint64) bool) {
		if only != 0 {
			yield(only)
			return
		}
		end := time.Now().Add(lasts)
		for i := uint64(1); lasts == 0 && i <= n || time.Now().Before(end); i++ {
			seed := i
			if lasts > 0 {
				seed = rand.Uint64()
			}
			if !yield(seed) {
				return
			}
		}
	}
}

// scenario is what the clients of a world do.
type scenario func(*world, *testing.T)

// play plays one history.
func play(t *testing.T, run scenario, stores storesOf, flaw string, seed uint64) *world {
	w := newEngineWorld(stores, flaw, seed)
	alone(t, seed, func(t *testing.T) { run(w, t) })
	return w
}

func newEngineWorld(stores storesOf, flaw string, seed uint64) *world {
	return &world{
		seed: seed, flaw: flaw, stores: stores, server: memstore.New(), rng: rand.New(rand.NewPCG(seed, 0)),
		freed: make(map[string]bool), ended: make(map[string]bool), lastID: make(map[string]string),
		holds: make(map[string][]*hold), tokens: make(map[string]lock.Token),
	}
}

func TestSimulator(t *testing.T) { simulate(t, (*world).run, memoryStores, engineSeeds) }

// In about half of its runs, a delayed Break meets a claim that was granted again.
func TestSimulator_BreakMeetsSecondGrant(t *testing.T) {
	for range 8 {
		if w := play(t, (*world).run, memoryStores, "", 14257898998417216246); w.broken != "" {
			t.Fatalf("%s\n%s", w.broken, w.told)
		}
	}
}

func TestLeaseSimulator(t *testing.T) { simulate(t, (*world).run, leaseStores, leaseSeeds) }

func simulate(t *testing.T, run scenario, stores storesOf, n uint64) {
	played := 0
	for seed := range seeds(t, n) {
		if w := play(t, run, stores, "", seed); w.broken != "" {
			t.Fatalf("%s\n%s\nto play it again: INTERLOCK_SIM_SEED=%d go test -count=20 -run '^%s$' ./test/simulated/sim", w.broken, w.told, seed, t.Name())
		}
		played++
	}
	t.Logf("%d histories", played)
}

func TestSimulator_FindsPlantedFlaws(t *testing.T) {
	findFlaws(t, (*world).run, memoryStores, engineSeeds, map[string]Rule{
		"a late request brings a freed claim back": "after its release",
		"renewal takes the lock anew":              "after its release",
		"the store's clock is fast":                "hold",
		"a release is forgotten at times":          "after its release",
		"a held lock is granted at times":          "hold|token",
		"a writer lets readers in":                 "hold",
		"there is a slot too many":                 "hold",
		"all slots have one number":                "one slot",
		"waiters are not told":                     "is free, and",

		jobFlaw + "an outage reads as no record":            RuleOnce + "|" + RuleRecord,
		jobFlaw + "a late write lowers the record":          RuleOnce + "|" + RuleRecord,
		jobFlaw + "a write without a reply counts as done":  RuleOnce + "|" + RuleRecord,
		jobFlaw + "each job has a further lock of its own":  RuleOverlap,
		jobFlaw + "Detach keeps the lock for half the time": RuleDetached,
		jobFlaw + "a Resume without a reply frees the lock": RuleDetached + "|" + RuleOne,
		jobFlaw + "Resume finds any lock":                   RuleTicket + "|" + RuleOne,
		jobFlaw + "the resume lock lets two in":             RuleOne,
		jobFlaw + "a watch reports nothing":                 ruleFollower,
	})
}

func TestLeaseSimulator_FindsPlantedFlaws(t *testing.T) {
	findFlaws(t, (*world).run, leaseStores, leaseSeeds, map[string]Rule{
		"a write ignores the version":              "hold|token|is free, and|one slot|no longer held",
		"a write is confirmed without the standby": "hold|token|one slot",
		"a patch ignores its conditions":           "hold|token|is free, and|one slot|no longer held",
		"a deleted record restarts its tokens":     "token",
		"the clock is coarser than it says":        "hold|token|one slot",

		jobFlaw + "a sweep removes records":                   RuleOnce + "|" + RuleRecord,
		jobFlaw + "a record is confirmed without the standby": RuleOnce + "|" + RuleRecord,
	})
}

// findFlaws plants each flaw in the store. One of the first n seeds must then break a rule that
// matches the flaw's pattern. Since a seed can take several courses, a flaw needs a rule that finds
// it in a tenth of the histories or more.
func findFlaws(t *testing.T, run scenario, stores storesOf, n uint64, flaws map[string]Rule) {
	expect.Slow(t)
	for flaw, pattern := range flaws {
		t.Run(flaw, func(t *testing.T) {
			want := regexp.MustCompile(string(pattern))
			for seed := uint64(1); seed <= n; seed++ {
				if w := play(t, run, stores, flaw, seed); want.MatchString(w.broken) {
					t.Logf("seed %d: %s", seed, w.broken)
					return
				}
			}
			t.Errorf("none of %d histories broke %q", n, want)
		})
	}
}
