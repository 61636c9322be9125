package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/migrate"
)

func TestMoveSimulator(t *testing.T) { simulate(t, (*world).runMoves, memoryStores, moveSeeds) }

func TestMoveLeaseSimulator(t *testing.T) { simulate(t, (*world).runMoves, leaseStores, moveSeeds/4) }

func TestMoveSimulator_FindsPlantedFlaws(t *testing.T) {
	findFlaws(t, (*world).runMoves, memoryStores, moveSeeds, map[string]Rule{
		flawNoRecords:    "token",
		flawSkippedSteps: "hold|token",
	})
}

const (
	flawNoRecords    = "no store keeps records"
	flawSkippedSteps = "a deploy skips steps"
)

// moveStore is one of the stores between which a fleet moves. Each has a world of its own.
type moveStore struct {
	*world

	backend string
	records bool
	connect func(locker int, cut *partition) driver.Store
}

// moveClient gives a store the name and the records of its moveStore.
type moveClient struct {
	driver.Store
	driver.Waiter
	driver.Recorder

	of *moveStore
}

func (c moveClient) Traits() driver.Traits {
	t := c.Store.Traits()
	t.Backend, t.Records = c.of.backend, c.of.records
	return t
}

// moveURL stands for a URL in a step.
type moveURL struct {
	store *moveStore
	base  lock.Token
}

// fleet is three hosts, each of which runs one instance of a service.
type fleet struct {
	t      *testing.T
	w      *world // judges the locks
	r      *rand.Rand
	stores []*moveStore
	steps  [][]moveURL
	hosts  [3]*instance

	started int
}

type instance struct {
	name  string
	cuts  [2]partition // from each of its stores
	urls  []moveURL
	locks atomic.Int32
	stop  func()
}

// runMoves deploys the steps of three moves, each with a canary and rollbacks. Meanwhile stores stop,
// and instances are cut off. Locks must exclude each other, and their tokens grow.
func (w *world) runMoves(t *testing.T) {
	w.history.began = time.Now()
	f := &fleet{t: t, w: w, r: rand.New(rand.NewPCG(w.seed, 1))}
	f.planRoute()
	for host := range f.hosts {
		f.start(host, 0)
	}
	for step := 1; step < len(f.steps) && !w.isBroken(); step++ {
		before := step - 1
		if w.flaw == flawSkippedSteps {
			before = max(step-3, 0)
		}
		for range f.r.IntN(3) {
			hosts := f.r.Perm(len(f.hosts))[:1+f.r.IntN(len(f.hosts))]
			f.deploy(step, hosts)
			f.deploy(before, hosts)
		}
		hosts := f.r.Perm(len(f.hosts))
		f.deploy(step, hosts[:1])
		f.expectProgress()
		f.deploy(step, hosts[1:])
	}
	f.setLossy(false)
	for _, in := range f.hosts {
		in.stop()
	}
	time.Sleep(2 * time.Minute) // what is in the background ends
}

// planRoute may return to an earlier store, and move between two of one kind.
func (f *fleet) planRoute() {
	withoutRecords := f.r.IntN(4)
	for i := range 3 {
		w := newEngineWorld(f.w.stores, f.w.flaw, f.r.Uint64())
		f.stores = append(f.stores, &moveStore{w, oneOf(f.r, "a", "b"), i != withoutRecords && w.flaw != flawNoRecords, w.stores(w)})
	}
	at := 0
	old := moveURL{store: f.stores[at]}
	f.steps = [][]moveURL{{old}}
	for range 3 {
		at = (at + 1 + f.r.IntN(2)) % len(f.stores)
		next := moveURL{f.stores[at], old.base + 2e15}
		f.steps = append(f.steps, []moveURL{old, next}, []moveURL{next, old}, []moveURL{next})
		old = next
	}
}

func (f *fleet) deploy(step int, hosts []int) {
	for _, host := range hosts {
		f.hosts[host].stop()
		f.fault()
		f.start(host, step)
		time.Sleep(f.upTo(6 * time.Second))
	}
}

func (f *fleet) upTo(d time.Duration) time.Duration { return time.Duration(f.r.Int64N(int64(d))) }

func (f *fleet) fault() {
	in, d := oneOf(f.r, f.hosts[:]...), f.upTo(8*time.Second)
	side := f.r.IntN(len(in.urls))
	switch f.r.IntN(6) {
	case 0:
		f.w.note("store %d of %s stops for %v", side+1, in.name, d)
		in.urls[side].store.pauseServer(d)
	case 1:
		f.w.note("%s is cut off from its store %d for %v", in.name, side+1, d)
		in.cuts[side].begin(in.urls[side].store.world, d)
	case 2:
		f.w.note("all requests of %s pause for %v", in.name, d)
		for i, u := range in.urls {
			in.cuts[i].begin(u.store.world, d)
		}
	}
}

func (f *fleet) setLossy(lossy bool) {
	for _, s := range f.stores {
		s.mu.Lock()
		s.calm = !lossy
		s.mu.Unlock()
	}
}

// expectProgress ends the faults until every instance has had a lock.
func (f *fleet) expectProgress() {
	f.setLossy(false)
	defer f.setLossy(true)
	end := time.Now().Add(time.Minute)
	for _, in := range f.hosts {
		for had := in.locks.Load(); in.locks.Load() == had; time.Sleep(time.Second) {
			if time.Now().After(end) {
				f.w.violated("%s gets no lock, although the faults are over", in.name)
				return
			}
		}
	}
}

func (f *fleet) start(host, step int) {
	f.started++
	in := &instance{name: fmt.Sprintf("host %d in step %d", host, step), urls: f.steps[step]}
	f.w.note("%s starts", in.name)
	var lockers []lock.Locker // the service's is the first
	opened := func(l lock.Locker, err error) {
		if err != nil {
			f.t.Fatal(err)
		}
		lockers = append([]lock.Locker{l}, lockers...)
	}
	for i, u := range in.urls {
		s := u.store.connect(host, &in.cuts[i])
		opened(lock.New(moveClient{s, s.(driver.Waiter), s.(driver.Recorder), u.store}, lock.TokenBase(u.base)))
	}
	if len(lockers) == 2 {
		opened(migrate.Both(lockers[1], lockers[0]))
	}
	ctx, cancel := context.WithCancel(context.Background())
	var callers sync.WaitGroup
	for i := range 2 {
		r := rand.New(rand.NewPCG(f.w.seed, uint64(2*f.started+i)))
		callers.Go(func() { f.sell(ctx, in, lockers[0], r) })
	}
	in.stop = func() {
		cancel()
		callers.Wait()
		for _, l := range lockers {
			_ = l.Close() // what it cannot free expires
		}
	}
	f.hosts[host] = in
}

// sell takes locks until ctx ends. At times it stalls until its lock has expired.
func (f *fleet) sell(ctx context.Context, in *instance, l lock.Locker, r *rand.Rand) {
	const ttl = 3 * time.Second
	for ctx.Err() == nil {
		time.Sleep(time.Duration(r.IntN(2000)) * time.Millisecond)
		name, work := oneOf(r, "a", "b"), time.Duration(r.IntN(300))*time.Millisecond
		opts := []lock.Option{lock.WithToken(), lock.TTL(ttl), lock.MaxWait(10 * time.Second)}
		if r.IntN(30) == 0 {
			work, opts = 2*ttl, append(opts, lock.NoRenew())
		}
		h, err := oneOf(r, l.Acquire, l.Acquire, l.TryAcquire)(ctx, name, opts...)
		if err != nil {
			f.w.note("%s has no lock: %v", in.name, err)
			continue
		}
		in.locks.Add(1)
		f.w.granted(in.name, name, 0, h)
		time.Sleep(work)
		f.w.note("%s releases %s: %v", in.name, name, h.Release(context.Background()))
	}
}
