package sim

import (
	"context"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/stores/lease"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func patchingStore(backend lease.Backend) *lease.Store {
	return lease.New(backend, lease.Config{Traits: leaseTraits, Resolution: time.Microsecond, Patches: true})
}

func patchingLocker(t *testing.T, backend lease.Backend) lock.Locker {
	l, err := lock.New(patchingStore(backend))
	expect.OK(t, err)
	t.Cleanup(func() { l.Close() })
	return l
}

type job struct{ requested, granted time.Time }

// runJobs lets Lockers at a round trip of 20 ms run one job after another until ctx ends.
func runJobs(ctx context.Context, t *testing.T, storage *records, lockers int, apart, lasts time.Duration, opt lock.Option) (jobs []job) {
	var mu sync.Mutex
	var wg sync.WaitGroup
	for range lockers {
		l := patchingLocker(t, distantRecords{storage, 20 * time.Millisecond})
		wg.Go(func() {
			for ctx.Err() == nil {
				requested := time.Now()
				err := lock.Do(t.Context(), l, "name", func(context.Context, *lock.Handle) error {
					mu.Lock()
					jobs = append(jobs, job{requested, time.Now()})
					mu.Unlock()
					time.Sleep(lasts)
					return nil
				}, opt, lock.MaxWait(time.Minute), lock.Owner(`#!],"waiters":[,{"id":"slot":1}]}`))
				if err != nil {
					t.Error(err)
				}
			}
		})
		time.Sleep(apart)
	}
	wg.Wait()
	return jobs
}

func TestLeaseSlots_ManyDistantLockers(t *testing.T) {
	alone(t, 1, func(t *testing.T) {
		const lasts, measured = 200 * time.Millisecond, 2 * time.Second
		from := time.Now().Add(time.Second)
		ctx, cancel := context.WithDeadline(t.Context(), from.Add(measured))
		defer cancel()
		jobs := runJobs(ctx, t, newRecords(time.Microsecond), 50, 1300*time.Microsecond, lasts, lock.Slots(20))
		var worked time.Duration
		for _, j := range jobs {
			began := j.granted.Sub(from)
			worked += max(0, min(began+lasts, measured)-max(began, 0))
			if slices.ContainsFunc(jobs, func(later job) bool {
				// Neighbors whose turns come together may claim their slots in any order.
				return j.requested.After(from) && later.requested.Sub(j.requested) >= lasts && j.granted.Sub(later.granted) >= lasts
			}) {
				t.Errorf("the request at %v was passed over until %v", j.requested.Sub(from), j.granted.Sub(from))
			}
		}
		atWork := worked.Seconds() / measured.Seconds()
		if t.Logf("%.1f of 20 slots were at work", atWork); atWork < 15 {
			t.Error("want 15")
		}
	})
}

// Together they renew more often than once per round trip.
func TestLeaseRenew_ManyDistantHolders(t *testing.T) {
	alone(t, 1, func(t *testing.T) {
		storage := distantRecords{newRecords(time.Microsecond), 250 * time.Millisecond}
		var wg sync.WaitGroup
		for range 30 {
			l := patchingLocker(t, storage)
			wg.Go(func() {
				err := lock.Do(t.Context(), l, "name", func(context.Context, *lock.Handle) error {
					time.Sleep(20 * time.Second)
					return nil
				}, lock.Shared(), lock.TTL(5*time.Second), lock.MaxWait(time.Minute))
				if err != nil {
					t.Error(err)
				}
			})
		}
		wg.Wait()
	})
}

// The readers patch the record several times per round trip.
func TestLeaseWrite_BesideManyPatches(t *testing.T) {
	alone(t, 1, func(t *testing.T) {
		storage := newRecords(time.Microsecond)
		time.Sleep(2500 * time.Millisecond)
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		var wg sync.WaitGroup
		wg.Go(func() { runJobs(ctx, t, storage, 20, 5*time.Millisecond, 40*time.Millisecond, lock.Shared()) })
		time.Sleep(500 * time.Millisecond)
		c := &driver.Claim{Name: "name", ID: "writer", TTL: time.Second, Queue: true}
		if patchingStore(distantRecords{storage, 15 * time.Millisecond}).Do(ctx, []*driver.Claim{c}); c.State != driver.Queued {
			t.Errorf("state %d: %v", c.State, c.Err)
		}
		cancel()
		wg.Wait()
	})
}

func TestLeasePatch_ArrivesLate(t *testing.T) {
	for _, twice := range []bool{false, true} {
		storage := &delayedWrite{records: newRecords(time.Microsecond)}
		s, c := patchingStore(storage), &driver.Claim{ID: "late", Others: 1}
		ask(t, s, &driver.Claim{ID: "first", Others: 1}, driver.Take, driver.Granted)
		storage.delay = true
		if ask(t, s, c, driver.Take, driver.Unknown); storage.late[0].Patch == nil {
			t.Fatal("the write is no patch")
		}
		if twice {
			_, err := storage.Write(t.Context(), storage.late)
			expect.OK(t, err)
		}
		ask(t, s, c, driver.Free, driver.Gone)
		_, err := storage.Write(t.Context(), storage.late)
		expect.OK(t, err)
		ask(t, s, &driver.Claim{ID: "next", Others: 1}, driver.Take, driver.Granted)
	}
}

func TestLeasePatch_SkipsDeadWaiter(t *testing.T) {
	alone(t, 1, func(t *testing.T) {
		storage := newRecords(time.Microsecond)
		s, holder := patchingStore(storage), &driver.Claim{ID: "holder", Others: 1}
		ask(t, s, &driver.Claim{ID: "stays", Others: 1}, driver.Take, driver.Granted)
		ask(t, s, holder, driver.Take, driver.Granted)
		ask(t, s, &driver.Claim{ID: "dead", Others: 1, Queue: true}, driver.Take, driver.Queued)
		ask(t, s, holder, driver.Free, driver.Gone) // without a read, so it offers nothing
		_, err := patchingLocker(t, storage).Acquire(t.Context(), "name", lock.Slots(2), lock.MaxWait(1300*time.Millisecond))
		expect.OK(t, err)
	})
}

// staleReads answers reads from an earlier state, as a primary does that a failover has replaced.
type staleReads struct {
	*records
	once []lease.Snapshot
}

func (s *staleReads) Read(ctx context.Context, keys []string) ([]lease.Snapshot, error) {
	if stale := s.once; stale != nil {
		s.once = nil
		return stale, nil
	}
	return s.records.Read(ctx, keys)
}

func TestLeaseRevoke_FirstAttemptLostInFailover(t *testing.T) {
	storage := &staleReads{records: newRecords(time.Microsecond)}
	s, c, key := patchingStore(storage), &driver.Claim{ID: "holder"}, lease.Key("", "name")
	ask(t, s, c, driver.Take, driver.Granted)
	replicated := storage.byKey[key]
	expect.OK(t, s.Revoke(t.Context(), driver.Entry{Name: "name", ID: c.ID}))
	lost, err := storage.Read(t.Context(), []string{key})
	expect.OK(t, err)
	storage.byKey[key], storage.once = replicated, lost
	expect.OK(t, s.Revoke(t.Context(), driver.Entry{Name: "name", ID: c.ID}))
	ask(t, s, c, driver.Renew, driver.Gone)
}

func TestLeasePatch_SlotTakenMeanwhile(t *testing.T) {
	storage := &delayedWrite{records: newRecords(time.Microsecond)}
	s := patchingStore(storage)
	ask(t, s, &driver.Claim{ID: "first", Others: 9}, driver.Take, driver.Granted)
	storage.delay = true
	ask(t, s, &driver.Claim{ID: "late", Others: 9}, driver.Take, driver.Unknown)
	ask(t, s, &driver.Claim{ID: "sooner", Others: 9}, driver.Take, driver.Granted)
	receipts, err := storage.Write(t.Context(), storage.late)
	if expect.OK(t, err); storage.late[0].Patch == nil || receipts[0].Version != "" {
		t.Errorf("a second claim got the slot, by the patch %+v", storage.late[0].Patch)
	}
}
