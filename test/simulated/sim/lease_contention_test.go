package sim

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/backoff"
	"github.com/interlock-go/lock/internal/stores/lease"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// contendedRecords has a round trip that varies by a fifth.
type contendedRecords struct {
	*records

	roundTrip atomic.Int64
	spacing   time.Duration // it rejects a write that follows another sooner
	lastWrite atomic.Int64  // in Unix nanoseconds
	writes    atomic.Int64
	inDoubt   atomic.Int64 // writes whose reply came after their timeout
}

func (c *contendedRecords) travel(ctx context.Context) {
	d := time.Duration(c.roundTrip.Load())
	backoff.Sleep(ctx, d*2/5+backoff.Jitter(d/5))
}

func (c *contendedRecords) Read(ctx context.Context, keys []string) ([]lease.Snapshot, error) {
	c.travel(ctx)
	defer c.travel(ctx)
	return c.records.Read(ctx, keys)
}

func (c *contendedRecords) Write(ctx context.Context, changes []lease.Change) ([]lease.Receipt, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	defer context.AfterFunc(ctx, func() { c.inDoubt.Add(1) })()
	c.travel(context.WithoutCancel(ctx)) // a request that was sent arrives, and no sooner for a timeout
	defer c.travel(ctx)
	if c.writes.Add(1); time.Since(time.Unix(0, c.lastWrite.Load())) < c.spacing {
		return nil, driver.ErrUnavailable
	}
	receipts := c.write(changes).receipts
	if receipts[0].Version != "" {
		c.lastWrite.Store(time.Now().UnixNano())
	}
	return receipts, nil
}

// leastLeft returns how close to its deadline any of the locks comes during d.
func leastLeft(held []*lock.Handle, d time.Duration) time.Duration {
	least := lock.DefaultTTL
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
		for _, h := range held {
			least = min(least, max(time.Until(h.Deadline()), 0))
		}
	}
	return least
}

func shareSemaphore(t *testing.T, store string, lockers int, roundTrip time.Duration) {
	t.Run(fmt.Sprint(store, "/", lockers, "/", roundTrip), func(t *testing.T) {
		alone(t, 1, func(t *testing.T) {
			config := configLike(store)
			storage := &contendedRecords{records: newRecords(config.Resolution)}
			held := make([]*lock.Handle, lockers)
			for i := range held {
				var err error
				held[i], err = lockerOn(t, lease.New(storage, config)).TryAcquire(t.Context(), "name", lock.Slots(lockers), lock.Owner("o"))
				expect.OK(t, err)
			}
			storage.roundTrip.Store(int64(roundTrip))
			storage.writes.Store(0)
			least := leastLeft(held, time.Minute)
			storage.roundTrip.Store(0)
			perSecond := int(storage.writes.Load() / 60)
			if t.Logf("%d writes a second; a lock had %v left", perSecond, least); least < lock.DefaultTTL*3/10 || perSecond > lockers*2/3 {
				t.Errorf("want at most %d writes, and more time than \"interlock run\" needs", lockers*2/3)
			}
			if n := storage.inDoubt.Load(); n > 0 {
				t.Errorf("%d renewals were sent too late to be confirmed", n)
			}
		})
	})
}

func TestLeaseRenew_FellowHoldersCollide_NoneIsLate(t *testing.T) {
	shareSemaphore(t, "s3", 25, 200*time.Millisecond)
	shareSemaphore(t, "mongodb", 25, 200*time.Millisecond)
}

// These have a TTL of five round trips for each Locker. docs/production.md asks for six.
func TestLeaseRenew_MostHolders_Long(t *testing.T) {
	shareSemaphore(t, "s3", 100, 60*time.Millisecond)
	shareSemaphore(t, "s3", 200, 30*time.Millisecond) // holders behave alike on Kubernetes
	shareSemaphore(t, "mongodb", 200, 30*time.Millisecond)
}

func TestLeaseRenew_BesideWaitersAtOneWriteASecond_IsInTime(t *testing.T) {
	expect.Slow(t)
	for _, c := range []struct {
		waiters int
		wait    time.Duration
	}{{10, time.Hour}, {30, time.Hour}, {10, time.Second}} {
		t.Run(fmt.Sprint(c.waiters, "/", c.wait), func(t *testing.T) {
			alone(t, 1, func(t *testing.T) {
				storage := &contendedRecords{records: newRecords(time.Second), spacing: time.Second}
				storage.roundTrip.Store(int64(30 * time.Millisecond))
				held := holdNames(t, lockerOn(t, lease.New(storage, configLike("s3"))), 1, lock.DefaultTTL)
				ctx, cancel := context.WithCancel(t.Context())
				var wg sync.WaitGroup
				for range c.waiters {
					l := lockerOn(t, lease.New(storage, configLike("s3")))
					wg.Go(func() {
						for ctx.Err() == nil {
							_, err := l.Acquire(ctx, held[0].Name(), lock.MaxWait(c.wait))
							if !errors.Is(err, lock.ErrHeld) && !errors.Is(err, lock.ErrUnavailable) {
								t.Errorf("a waiter got %v", err)
								return
							}
						}
					})
				}
				least := leastLeft(held, 2*time.Minute)
				if t.Logf("the lock had %v left", least); least < lock.DefaultTTL/4 {
					t.Error("want a quarter of the TTL")
				}
				cancel()
				wg.Wait()
			})
		})
	}
}

// takeAndRelease uses a read lock without a pause. The function that it returns ends that, and
// returns the time that was spent in slow turns.
func takeAndRelease(t *testing.T, l lock.Locker) (stop func() time.Duration) {
	var stopped atomic.Bool
	var delay time.Duration
	var wg sync.WaitGroup
	wg.Go(func() {
		for !stopped.Load() && !t.Failed() {
			began := time.Now()
			h, err := l.TryAcquire(t.Context(), "name", lock.Shared())
			if err == nil {
				err = h.Release(t.Context())
			}
			if err != nil {
				t.Error(err)
			}
			if took := time.Since(began); took > 200*time.Millisecond {
				delay += took
			}
		}
	})
	return func() time.Duration {
		stopped.Store(true)
		wg.Wait()
		return delay
	}
}

// nearAndFar returns two Lockers on one storage, at round trips of 20 and 200 ms.
func nearAndFar(t *testing.T, store string) (near, far lock.Locker) {
	t.Cleanup(func() { time.Sleep(time.Second) }) // after Close, for a write that is on its way
	config := configLike(store)
	shared := newRecords(config.Resolution)
	at := func(roundTrip time.Duration) lock.Locker {
		storage := &contendedRecords{records: shared}
		storage.roundTrip.Store(int64(roundTrip))
		return lockerOn(t, lease.New(storage, config))
	}
	return at(20 * time.Millisecond), at(200 * time.Millisecond)
}

func TestLeaseRenew_DistantHolderBesideBusyFellows_IsInTime(t *testing.T) {
	for _, store := range []string{"s3", "mongodb"} {
		alone(t, 1, func(t *testing.T) {
			near, far := nearAndFar(t, store)
			h, err := far.TryAcquire(t.Context(), "name", lock.Shared())
			expect.OK(t, err)
			for range 3 {
				defer takeAndRelease(t, near)()
			}
			if least := leastLeft([]*lock.Handle{h}, time.Minute); least < lock.DefaultTTL*3/10 {
				t.Errorf("%s: the lock had %v left; want more than \"interlock run\" needs", store, least)
			}
		})
	}
}

func TestLeaseAcquire_BusyBesideDeadHolder_PausesTwice(t *testing.T) {
	for _, store := range []string{"s3", "mongodb"} {
		alone(t, 1, func(t *testing.T) {
			near, far := nearAndFar(t, store)
			for range 10 {
				_, err := far.TryAcquire(t.Context(), "name", lock.Shared(), lock.NoRenew())
				expect.OK(t, err)
			}
			stop := takeAndRelease(t, near)
			time.Sleep(lock.DefaultTTL)
			if delay := stop(); delay > 3*time.Second {
				t.Errorf("%s: slow turns took %v; want two of about a second", store, delay)
			}
		})
	}
}

func TestLeaseAcquire_RareBesideDeadHolder_DoesNotPause(t *testing.T) {
	alone(t, 1, func(t *testing.T) {
		near, far := nearAndFar(t, "mongodb")
		for after := lock.DefaultTTL / 2; after < lock.DefaultTTL; after += 500 * time.Millisecond {
			_, err := far.TryAcquire(t.Context(), after.String(), lock.Shared(), lock.NoRenew())
			expect.OK(t, err)
			time.Sleep(after)
			began := time.Now()
			h, err := near.TryAcquire(t.Context(), after.String(), lock.Shared())
			expect.OK(t, err)
			expect.OK(t, h.Release(t.Context()))
			if took := time.Since(began); took > 100*time.Millisecond {
				t.Errorf("%v after the holder's last write, a turn took %v; want four round trips", after, took)
			}
		}
	})
}
