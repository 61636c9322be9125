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
	"github.com/interlock-go/lock/internal/storekit/lease"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// contendedRecords has a round trip that varies by a fifth.
type contendedRecords struct {
	*records

	roundTrip atomic.Int64
	spacing   time.Duration // it rejects a write that follows another sooner
	lastWrite atomic.Int64  // in Unix nanoseconds
	writes    atomic.Int64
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
	c.travel(ctx)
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
		})
	})
}

func TestLeaseRenew_FellowHoldersCollide_NoneIsLate(t *testing.T) {
	shareSemaphore(t, "s3", 30, 200*time.Millisecond)
	shareSemaphore(t, "mongodb", 30, 200*time.Millisecond)
}

// The stores' pages ask for a TTL of five round trips for each Locker.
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
