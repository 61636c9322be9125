//go:build linux

package operations

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9/logging"
	"golang.org/x/sync/errgroup"

	"github.com/interlock-go/lock"
)

var (
	scheduleCount = flag.Int("schedules", 12, "how many failover schedules each Redis set-up plays; fewer with -sample")
	firstSeed     = flag.Uint64("seed", 0, "the seed of the first failover schedule; 0 chooses one, or 1 with -sample")
	onlyFault     = flag.String("fault", "", "play only the faults whose names contain this `text`")
)

const (
	faultsPerSchedule = 3
	// schedulesPerProcessor run at a time. Each takes up to a fifth of one.
	schedulesPerProcessor = 4
	// releaseTimeout is how long after the servers have healed a released name may still be locked.
	releaseTimeout = 15 * time.Second
	// maxStop is how long locks may stop during a fault that keeps the master.
	maxStop = 10 * time.Second
)

// From firstWithDeadline on, the kinds assert that calls meet a deadline. They begin when the others
// have ended, whose hundreds of Lockers can starve the process.
const firstWithDeadline = "replicas-restart"

// scheduleKinds say how many schedules of a kind the sample has, and which share of -schedules is played otherwise.
var scheduleKinds = []struct {
	name           string
	sampled, oneIn int
	play           func(t *testing.T, seed uint64, random *rand.Rand) scheduleResult
}{
	{"sentinel", 3, 1, playSentinelSchedule},
	{"cluster", 2, 1, playClusterSchedule},
	{firstWithDeadline, 1, 4, playReplicaRestarts},
	{"other-shards", 1, 4, playOtherShards},
	{"replica-cannot-log-in", 1, 4, playFailedLogin},
}

// TestFailoverSchedules_Long plays seeded faults on Redis with Sentinels and on a Cluster, while
// Lockers that are busy, idle and new take names and release some. After each fault a rival tries
// every name. It must get all that were released, and no other.
func TestFailoverSchedules_Long(t *testing.T) {
	logging.Disable() // go-redis prints lines for each client that asks the Sentinels
	seed := *firstSeed
	if *onlySample {
		seed = max(seed, 1)
	} else if seed == 0 {
		seed = 1 + rand.Uint64N(1e9)
	}
	var (
		mu      sync.Mutex
		totals  = make(map[string]scheduleResult)
		running sync.WaitGroup
		slots   = make(chan struct{}, schedulesPerProcessor*runtime.GOMAXPROCS(0))
	)
	for _, kind := range scheduleKinds {
		if kind.name == firstWithDeadline {
			running.Wait()
		}
		count := (*scheduleCount + kind.oneIn - 1) / kind.oneIn
		if *onlySample {
			count = kind.sampled
		}
		for i := range uint64(count) {
			slots <- struct{}{}
			running.Go(func() { // t.Parallel would allow only one for each processor, and they mostly wait
				defer func() { <-slots }()
				t.Run(fmt.Sprint(kind.name, "-", seed+i), func(t *testing.T) {
					r := kind.play(t, seed+i, rand.New(rand.NewPCG(seed+i, 0)))
					mu.Lock()
					defer mu.Unlock()
					totals[kind.name] = totals[kind.name].plus(r)
				})
			})
		}
	}
	running.Wait()
	for _, name := range slices.Sorted(maps.Keys(totals)) {
		fmt.Printf("%s, -seed=%d: %d faults, %v\n", name, seed, totals[name].faults, totals[name])
	}
}

// scheduleResult counts what the callers have seen.
type scheduleResult struct {
	faults                   int
	names, twoHolders        int
	calls, failed            int
	releases, lost           int
	played, stopped, longest time.Duration

	// Faults in which Redis has promoted a server that lacked data, and the locks and releases lost to that.
	dataLosses, unpreventable int
}

func (r scheduleResult) plus(o scheduleResult) scheduleResult {
	return scheduleResult{
		faults: r.faults + o.faults,
		names:  r.names + o.names, twoHolders: r.twoHolders + o.twoHolders,
		calls: r.calls + o.calls, failed: r.failed + o.failed,
		releases: r.releases + o.releases, lost: r.lost + o.lost,
		played: r.played + o.played, stopped: r.stopped + o.stopped, longest: max(r.longest, o.longest),
		dataLosses: r.dataLosses + o.dataLosses, unpreventable: r.unpreventable + o.unpreventable,
	}
}

func (r scheduleResult) String() string {
	text := fmt.Sprintf("%d of %d names had two holders, %d of %d calls failed, %d of %d releases were lost, %.1f of %.0f s were without a grant (%.1f s at a time)",
		r.twoHolders, r.names, r.failed, r.calls, r.lost, r.releases, r.stopped.Seconds(), r.played.Seconds(), r.longest.Seconds())
	if r.dataLosses > 0 {
		text += fmt.Sprintf("; in %d faults Redis promoted a server that lacked data, which lost %d more locks and releases", r.dataLosses, r.unpreventable)
	}
	return text
}

// faultsOf returns a seed's faults, and the number of replicas. Consecutive seeds play all faults in turn.
func faultsOf[G any](t *testing.T, all []redisFault[G], seed uint64, random *rand.Rand) (faults []redisFault[G], replicas int) {
	all = slices.DeleteFunc(slices.Clone(all), func(f redisFault[G]) bool { return !strings.Contains(f.name, *onlyFault) })
	if len(all) == 0 {
		t.Skipf("no fault's name contains %q", *onlyFault)
	}
	replicas = 1 + random.IntN(2)
	for i := range uint64(faultsPerSchedule) {
		f := all[((seed-1)*faultsPerSchedule+i)%uint64(len(all))]
		if faults = append(faults, f); f.needsSpare {
			replicas = 2
		}
	}
	random.Shuffle(len(faults), func(i, j int) { faults[i], faults[j] = faults[j], faults[i] })
	return faults, replicas
}

func playSentinelSchedule(t *testing.T, seed uint64, random *rand.Rand) scheduleResult {
	faults, replicas := faultsOf(t, sentinelFaults, seed, random)
	g := startSentinelGroup(t, random, replicas)
	return playSchedule(g.redisGroup, faults, func(f redisFault[*sentinelGroup]) {
		g.chooseLeader()
		f.do(g)
	})
}

func playClusterSchedule(t *testing.T, seed uint64, random *rand.Rand) scheduleResult {
	faults, replicas := faultsOf(t, clusterFaults, seed, random)
	g := startClusterGroup(t, random, replicas)
	return playSchedule(g.redisGroup, faults, func(f redisFault[*clusterGroup]) {
		g.chooseOption()
		f.do(g)
	})
}

func playSchedule[G any](g *redisGroup, faults []redisFault[G], play func(redisFault[G])) (total scheduleResult) {
	w := newWorkload(g, 0)
	w.addIdle()
	g.awaitHealthy()
	w.addBusy(busyCaller, g.open(busyCaller))
	w.addUsersClient()
	w.addNew()
	w.addReleases()
	for _, f := range faults {
		w.resting.Store(false)
		time.Sleep(2 * time.Second)
		g.sleepUpTo(time.Second)
		g.timeline.add("FAULT: %s", f.name)
		play(f)
		g.awaitHealthy()
		w.awaitGrants(busyCaller, clientCaller, newCaller)
		w.resting.Store(true)
		r := g.judge(f.name, w.collect())
		if f.keepsMaster && r.longest > maxStop {
			g.Errorf("%s: locks stopped for %v", f.name, r.longest)
		}
		total = total.plus(r)
	}
	return total
}

// judge fails the test if a lock or a release of a fault's calls is lost. The servers must be healthy.
func (g *redisGroup) judge(fault string, calls lockCalls) scheduleResult {
	defer calls.close()
	r := scheduleResult{faults: 1, names: len(calls.kept), calls: len(calls.all), failed: len(calls.failed()), releases: len(calls.released)}
	r.played = time.Since(calls.all[0].began)
	r.stopped, r.longest = calls.stops()

	rival, err := g.openLocker(g.Context(), "the rival")
	g.must(err)
	defer rival.Close()
	twoHolders, _ := g.tryAll(rival, calls.kept)
	locked := calls.released
	eventually(releaseTimeout, func() bool {
		_, locked = g.tryAll(rival, locked)
		return len(locked) == 0
	})

	if g.lostWitness() {
		r.dataLosses, r.unpreventable = 1, len(twoHolders)+len(locked)
	} else {
		r.twoHolders, r.lost = len(twoHolders), len(locked)
		g.failFor(fault, "names have two holders", twoHolders)
		g.failFor(fault, "releases are lost", locked)
	}
	g.timeline.add("%v", r)
	g.Logf("%s: %v", fault, r)
	return r
}

// tryAll has the rival try the name of each call.
func (g *redisGroup) tryAll(rival lock.Locker, calls []lockCall) (free, held []lockCall) {
	ctx, cancel := context.WithTimeout(g.Context(), time.Minute)
	defer cancel()
	answers := make([]error, len(calls))
	var trying errgroup.Group
	trying.SetLimit(32)
	for i, c := range calls {
		trying.Go(func() error {
			for ; ctx.Err() == nil; time.Sleep(busyInterval) {
				if _, answers[i] = rival.TryAcquire(ctx, c.name, lock.NoRenew()); answers[i] == nil || errors.Is(answers[i], lock.ErrHeld) {
					return nil
				}
			}
			return fmt.Errorf("the rival has no answer for %s: %w", c.name, errors.Join(ctx.Err(), answers[i]))
		})
	}
	g.must(trying.Wait())
	for i, c := range calls {
		if answers[i] == nil {
			free = append(free, c)
		} else {
			held = append(held, c)
		}
	}
	return free, held
}

// failFor fails the test if there are any calls, which have the problem.
func (g *redisGroup) failFor(fault, problem string, calls []lockCall) {
	if len(calls) == 0 {
		return
	}
	byCaller := make(map[string]int)
	for _, c := range calls {
		byCaller[c.caller]++
		g.timeline.addAt(c.ended, "!! %s: %v", problem, c)
	}
	g.Errorf("%s: %d %s: %v; the first is %v (%v)", fault, len(calls), problem, byCaller, calls[0], cmp.Or[any](calls[0].err, "no error"))
}
