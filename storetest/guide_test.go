package storetest_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/evaluate"
	"github.com/interlock-go/lock/locktest"
	"github.com/interlock-go/lock/storetest"
)

func TestOneHolder(t *testing.T) {
	storetest.RunStock(t, func(t *testing.T, s *storetest.Store) {
		first, second := s.Locker(t), s.Locker(t) // like two processes
		if _, err := first.Acquire(t.Context(), "sku:42", lock.WithToken(), lock.MaxWait(time.Minute)); err != nil {
			t.Fatal(err)
		}
		if _, err := second.TryAcquire(t.Context(), "sku:42"); !errors.Is(err, lock.ErrHeld) {
			t.Errorf("got %v, want ErrHeld", err)
		}
	})
}

func TestCompare(t *testing.T) {
	work := func(context.Context, *lock.Handle) error { return nil } // optional: your code under the lock
	report := storetest.Compare(t, evaluate.Options{Work: work})
	for _, r := range report.Results {
		if r.Name == "etcd" && (!r.Failover.LockKept || r.Failover.Outage > 15*time.Second) {
			t.Errorf("etcd's failover: %+v", r.Failover)
		}
	}
}

func TestLostLock(t *testing.T) {
	locks := locktest.New(t)
	err := lock.Do(t.Context(), locks, "job", func(ctx context.Context, _ *lock.Handle) error {
		locks.Lose("job")
		<-ctx.Done() // your job must stop here
		return ctx.Err()
	})
	if !errors.Is(err, lock.ErrLost) {
		t.Errorf("got %v, want ErrLost", err)
	}
}
