package sim

import (
	"context"
	"iter"
	"runtime"
	"strconv"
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

// pooledRecords is storage behind a few connections, each of which serves one request at a time.
type pooledRecords struct {
	*records

	conns     chan struct{}
	roundTrip atomic.Int64
	perKey    atomic.Int64 // further time for each key of a write
	stallEnd  atomic.Int64 // in Unix nanoseconds
	full      bool         // a connection whose request was canceled cannot be replaced
}

func newPooledRecords(conns int) *pooledRecords {
	p := &pooledRecords{records: newRecords(time.Microsecond), conns: make(chan struct{}, conns)}
	p.roundTrip.Store(int64(20 * time.Millisecond))
	return p
}

func (p *pooledRecords) stall(d time.Duration) { p.stallEnd.Store(time.Now().Add(d).UnixNano()) }

func (p *pooledRecords) exchange(ctx context.Context, writes int) error {
	select {
	case p.conns <- struct{}{}:
	case <-ctx.Done():
		return driver.ErrUnavailable
	}
	stall := max(p.stallEnd.Load()-time.Now().UnixNano(), 0)
	answered := backoff.Sleep(ctx, time.Duration(stall+p.roundTrip.Load()+int64(writes)*p.perKey.Load()))
	if answered || !p.full {
		<-p.conns
	}
	if !answered {
		return driver.ErrUnavailable
	}
	return nil
}

func (p *pooledRecords) Read(ctx context.Context, keys []string) ([]lease.Snapshot, error) {
	if err := p.exchange(ctx, 0); err != nil {
		return nil, err
	}
	return p.records.Read(ctx, keys)
}

func (p *pooledRecords) Write(ctx context.Context, changes []lease.Change) ([]lease.Receipt, error) {
	if err := p.exchange(ctx, len(changes)); err != nil {
		return nil, err
	}
	return p.records.Write(ctx, changes)
}

func (p *pooledRecords) List(ctx context.Context, _ string) iter.Seq2[lease.Snapshot, error] {
	return func(yield func(lease.Snapshot, error) bool) { yield(lease.Snapshot{}, p.exchange(ctx, 0)) }
}

// configLike returns the limits of a real store.
func configLike(store string) lease.Config {
	c := lease.Config{Traits: leaseTraits, Resolution: time.Microsecond, Batch: 64}
	switch store {
	case "table", "mongodb":
		c.Traits.Calls = 4
	case "s3":
		c.Traits.Calls, c.Batch, c.Parallel, c.Resolution, c.MaxPoll = 16, 1, 4, time.Second, 2500*time.Millisecond
	}
	return c
}

func lockerOn(t *testing.T, s driver.Store) lock.Locker {
	l, err := lock.New(s)
	expect.OK(t, err)
	t.Cleanup(func() { l.Close() })
	return l
}

func holdNames(t *testing.T, l lock.Locker, n int, ttl time.Duration) []*lock.Handle {
	held := make([]*lock.Handle, n)
	var wg sync.WaitGroup
	for i := range held {
		wg.Go(func() {
			var err error
			if held[i], err = l.Acquire(t.Context(), strconv.Itoa(i), lock.TTL(ttl), lock.MaxWait(time.Minute)); err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	return held
}

func countLost(held []*lock.Handle) (lost int) {
	for _, h := range held {
		if h.Err() != nil {
			lost++
		}
	}
	return lost
}

func TestLeaseRenew_AfterAStall_BacklogDrains(t *testing.T) {
	expect.Slow(t)
	alone(t, 1, func(t *testing.T) {
		storage := newPooledRecords(4)
		storage.roundTrip.Store(int64(100 * time.Millisecond))
		held := holdNames(t, lockerOn(t, lease.New(storage, configLike("table"))), 4000, lock.DefaultTTL)
		time.Sleep(10 * time.Second)
		before, most := runtime.NumGoroutine(), 0
		storage.stall(12 * time.Second)
		for range 35 {
			time.Sleep(time.Second)
			most = max(most, runtime.NumGoroutine()-before)
		}
		if lost := countLost(held); lost > 0 || most > 100 {
			t.Errorf("%d of %d locks were lost, with up to %d further goroutines", lost, len(held), most)
		}
	})
}

// The locks ask for 200 renewals a second, and cannot last with fewer than 67.
func TestLeaseRenew_ServerIsTooSlow_FewAreLost(t *testing.T) {
	const ms = time.Millisecond
	for name, c := range map[string]struct {
		store              string
		locks, mostLost    int
		perRequest, perKey time.Duration
	}{
		"100 writes a second, short TTL": {"s3", 200, 0, ms, 20 * ms},
		"100 writes a second":            {"s3", 2000, 0, ms, 20 * ms},
		"60 writes a second":             {"s3", 2000, 550, ms, 32 * ms},
		"16 batches a second, short TTL": {"mongodb", 200, 10, 125 * ms, 0},
		"100 writes a second in batches": {"mongodb", 2000, 0, ms, 20 * ms},
	} {
		t.Run(name, func(t *testing.T) {
			if c.locks > 200 {
				expect.Slow(t)
			}
			alone(t, 1, func(t *testing.T) {
				storage, ttl := newPooledRecords(2), time.Duration(c.locks)*15*ms
				storage.roundTrip.Store(int64(ms))
				held := holdNames(t, lockerOn(t, lease.New(storage, configLike(c.store))), c.locks, ttl)
				storage.roundTrip.Store(int64(c.perRequest))
				storage.perKey.Store(int64(c.perKey))
				time.Sleep(3 * ttl)
				storage.roundTrip.Store(int64(ms))
				storage.perKey.Store(0)
				if lost := countLost(held); lost > c.mostLost {
					t.Errorf("%d of %d locks were lost, want at most %d", lost, len(held), c.mostLost)
				}
			})
		})
	}
}

func TestLeaseCaller_GivesUpWhileServerIsFull_LockIsKept(t *testing.T) {
	for name, call := range map[string]func(context.Context, lock.Locker, *lease.Store) error{
		"try": func(ctx context.Context, l lock.Locker, _ *lease.Store) error {
			_, err := l.TryAcquire(ctx, "other")
			return err
		},
		"inspect": func(ctx context.Context, l lock.Locker, _ *lease.Store) error {
			_, err := lock.Inspect(ctx, l, "other")
			return err
		},
		"list": func(ctx context.Context, l lock.Locker, _ *lease.Store) (last error) {
			for _, err := range lock.List(ctx, l, "") {
				last = err
			}
			return last
		},
		"record": func(ctx context.Context, _ lock.Locker, s *lease.Store) error { return s.RaiseRecord(ctx, "job", 1) },
		"resume": func(ctx context.Context, _ lock.Locker, s *lease.Store) error {
			c := &driver.Claim{Name: "other", ID: "id", TTL: time.Minute}
			s.Resume(ctx, c)
			return c.Err
		},
	} {
		t.Run(name, func(t *testing.T) {
			alone(t, 1, func(t *testing.T) {
				storage := newPooledRecords(1)
				storage.full = true
				s := lease.New(storage, configLike("table"))
				l := lockerOn(t, s)
				held := holdNames(t, l, 1, lock.DefaultTTL)
				storage.stall(2 * time.Second)
				for end := time.Now().Add(1800 * time.Millisecond); time.Now().Before(end); {
					began := time.Now()
					ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
					err := call(ctx, l, s)
					if cancel(); err == nil || time.Since(began) > 100*time.Millisecond {
						t.Fatalf("the call returned %v after %v", err, time.Since(began))
					}
				}
				time.Sleep(2 * lock.DefaultTTL)
				expect.OK(t, held[0].Err())
			})
		})
	}
}
