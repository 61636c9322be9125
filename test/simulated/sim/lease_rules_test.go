package sim

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/stores/lease"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func leaseStore(backend lease.Backend) *lease.Store {
	return lease.New(backend, lease.Config{Traits: leaseTraits, Resolution: time.Microsecond})
}

func leaseLocker(t *testing.T, backend lease.Backend) lock.Locker {
	l, err := lock.New(leaseStore(backend))
	expect.OK(t, err)
	t.Cleanup(func() { l.Close() })
	return l
}

func ask(t *testing.T, s driver.Store, c *driver.Claim, op driver.Op, want driver.State) {
	t.Helper()
	c.Op, c.Name, c.TTL, c.Sent, c.Answer = op, "name", 30*time.Second, driver.Now(), driver.Answer{}
	if s.Do(t.Context(), []*driver.Claim{c}); c.State != want {
		t.Fatalf("operation %d of %s: state %d (%v), want %d", op, c.ID, c.State, c.Err, want)
	}
}

func TestLeaseQueueIsOrderedAndBounded(t *testing.T) {
	expect.Slow(t)
	alone(t, 1, func(t *testing.T) {
		storage := newRecords(time.Microsecond)
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		first := leaseLocker(t, storage)
		h, err := first.Acquire(ctx, "name")
		expect.OK(t, err)
		const waiters = lease.MaxWaiters + 20
		var order []int
		var wg sync.WaitGroup
		for i := range waiters {
			l := leaseLocker(t, storage)
			wg.Go(func() {
				if err := lock.Do(ctx, l, "name", func(context.Context, *lock.Handle) error { order = append(order, i); return nil }); err != nil {
					t.Error(err)
				}
			})
			synctest.Wait()
		}
		time.Sleep(6 * time.Second) // each renews its place
		if entries, err := lock.Inspect(ctx, first, "name"); err != nil || len(entries) != 1+lease.MaxWaiters {
			t.Errorf("the record has %d entries: %v", len(entries), err)
		}
		expect.OK(t, h.Release(ctx))
		if wg.Wait(); len(order) != waiters || !slices.IsSorted(order[:lease.MaxWaiters]) {
			t.Errorf("turns: %v", order)
		}
	})
}

func TestLeaseSkipsDeadWaiter(t *testing.T) {
	alone(t, 1, func(t *testing.T) {
		storage := newRecords(time.Microsecond)
		s, holder := leaseStore(storage), &driver.Claim{ID: "holder"}
		ask(t, s, holder, driver.Take, driver.Granted)
		ask(t, s, &driver.Claim{ID: "dead", Queue: true}, driver.Take, driver.Queued)
		ask(t, s, holder, driver.Free, driver.Gone)
		ask(t, s, &driver.Claim{ID: "try"}, driver.Take, driver.Held)
		ctx, cancel := context.WithTimeout(t.Context(), 1300*time.Millisecond)
		defer cancel()
		_, err := leaseLocker(t, storage).Acquire(ctx, "name")
		expect.OK(t, err)
	})
}

type distantRecords struct {
	*records
	roundTrip time.Duration
}

func (d distantRecords) Read(ctx context.Context, keys []string) ([]lease.Snapshot, error) {
	time.Sleep(d.roundTrip / 2)
	defer time.Sleep(d.roundTrip / 2)
	return d.records.Read(ctx, keys)
}

func (d distantRecords) Write(ctx context.Context, changes []lease.Change) ([]lease.Receipt, error) {
	time.Sleep(d.roundTrip / 2)
	defer time.Sleep(d.roundTrip / 2)
	return d.records.Write(ctx, changes)
}

// Together the waiters write more often than the holder can read and write.
func TestLeaseWaitersYieldToDistantHolder(t *testing.T) {
	expect.Slow(t)
	alone(t, 1, func(t *testing.T) {
		storage := newRecords(time.Microsecond)
		h, err := leaseLocker(t, distantRecords{storage, 250 * time.Millisecond}).Acquire(t.Context(), "name", lock.TTL(15*time.Second))
		expect.OK(t, err)
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
		defer cancel()
		var wg sync.WaitGroup
		for range 30 {
			l := leaseLocker(t, storage)
			wg.Go(func() {
				if _, err := l.Acquire(ctx, "name"); !errors.Is(err, lock.ErrHeld) {
					t.Errorf("a waiter got %v", err)
				}
			})
			time.Sleep(170 * time.Millisecond)
		}
		wg.Wait()
		expect.OK(t, h.Release(t.Context()))
		time.Sleep(time.Minute) // for renewals that are still under way
	})
}

func TestLeaseReadersShareWrites(t *testing.T) {
	alone(t, 1, func(t *testing.T) {
		l := leaseLocker(t, distantRecords{newRecords(time.Microsecond), 250 * time.Millisecond})
		var wg sync.WaitGroup
		began := time.Now()
		for range 200 {
			wg.Go(func() {
				if err := lock.Do(t.Context(), l, "name", func(ctx context.Context, h *lock.Handle) error { return h.Confirm(ctx) }, lock.Shared(), lock.MaxWait(time.Minute)); err != nil {
					t.Error(err)
				}
			})
		}
		if wg.Wait(); time.Since(began) > 30*time.Second { // with a write each they need 300 s
			t.Errorf("200 readers took %v", time.Since(began))
		}
		time.Sleep(time.Minute)
	})
}

// delayedWrite withholds one write.
type delayedWrite struct {
	*records
	delay bool
	late  []lease.Change
}

func (d *delayedWrite) Write(ctx context.Context, changes []lease.Change) ([]lease.Receipt, error) {
	if d.delay && changes[0].Version != "" {
		d.delay, d.late = false, changes
		return nil, driver.ErrUnavailable
	}
	return d.records.Write(ctx, changes)
}

func TestLeaseVoidsLateWrite(t *testing.T) {
	storage := &delayedWrite{records: newRecords(time.Microsecond), delay: true}
	s, c := leaseStore(storage), &driver.Claim{ID: "late"}
	ask(t, s, c, driver.Take, driver.Unknown)
	ask(t, s, c, driver.Free, driver.Gone)
	_, err := storage.Write(t.Context(), storage.late)
	expect.OK(t, err)
	ask(t, s, &driver.Claim{ID: "next"}, driver.Take, driver.Granted)
}

// unconfirmedWrites applies each write, and then calls outcome if that is set.
type unconfirmedWrites struct {
	*records
	outcome func() error
}

func (u *unconfirmedWrites) Write(ctx context.Context, changes []lease.Change) ([]lease.Receipt, error) {
	receipts, err := u.records.Write(ctx, changes)
	if u.outcome != nil {
		err = u.outcome()
	}
	return receipts, err
}

func TestLeaseRenew_NeedsConfirmedWrite(t *testing.T) {
	storage := &unconfirmedWrites{records: newRecords(time.Microsecond)}
	s, c := leaseStore(storage), &driver.Claim{ID: "holder"}
	ask(t, s, c, driver.Take, driver.Granted)

	ctx, cancel := context.WithCancel(t.Context())
	storage.outcome = func() error { cancel(); return nil }
	c.Op, c.TTL, c.Sent, c.Answer = driver.Renew, time.Hour, driver.Now(), driver.Answer{}
	if s.Do(ctx, []*driver.Claim{c}); c.State != driver.Unknown {
		t.Errorf("a write that returned after its ctx had ended: %+v", c.Answer)
	}
	storage.outcome = func() error { return driver.ErrUnavailable }
	c.TTL, c.Sent, c.Answer = time.Minute, driver.Now(), driver.Answer{}
	if s.Do(t.Context(), []*driver.Claim{c}); c.State != driver.Unknown {
		t.Errorf("a renewal that can only read the unconfirmed hour: %+v", c.Answer)
	}
}

func TestLeaseRecordStaysBounded(t *testing.T) {
	storage := newRecords(time.Microsecond)
	s := leaseStore(storage)
	readers := make([]*driver.Claim, 400)
	for i := range readers {
		readers[i] = &driver.Claim{Name: "name", ID: fmt.Sprintf("%026d", i), Owner: strings.Repeat("\x00", 256), TTL: time.Hour, Others: driver.Any, Queue: true}
	}
	s.Do(t.Context(), readers)
	size := len(storage.byKey[lease.Key("", "name")].Data)
	if readers[0].State != driver.Granted || readers[399].State != driver.Held || size > lease.MaxRecordSize {
		t.Errorf("the first reader has state %d, the last %d, and the record %d bytes", readers[0].State, readers[399].State, size)
	}
	if _, err := leaseLocker(t, storage).TryAcquire(t.Context(), "pool", lock.Slots(lease.MaxSlots+1)); !errors.Is(err, lock.ErrInvalid) {
		t.Errorf("too many slots: %v", err)
	}
}

func TestLeaseKeepsUnknownRecords(t *testing.T) {
	for data, want := range map[string]error{`{"v":2}`: lock.ErrUnsupported, `{"v":1,`: lock.ErrRefused} {
		storage, key := newRecords(time.Microsecond), lease.Key("", "name")
		storage.byKey[key] = lease.Snapshot{Data: data, Version: "0"}
		if _, err := leaseLocker(t, storage).TryAcquire(t.Context(), "name"); !errors.Is(err, want) || storage.byKey[key].Data != data {
			t.Errorf("%s: %v, and the record is now %s", data, err, storage.byKey[key].Data)
		}
	}
}
