package storetest_test

import (
	"context"
	"errors"
	"strings"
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
	lockers, peers := map[string]lock.Locker{}, map[string]lock.Locker{}
	for _, kind := range storetest.All() {
		s := storetest.StartStock(t, kind)
		lockers[string(kind)], peers[string(kind)] = s.Locker(t), s.Locker(t)
		if kind == storetest.Redis || kind == storetest.Redlock {
			plain, name := *s, string(kind)+"-plain"
			plain.URL = strings.Replace(s.URL, "fencing=counter", "fencing=none", 1)
			lockers[name], peers[name] = plain.Locker(t), plain.Locker(t)
		}
	}
	quick := evaluate.Options{Peers: peers, Rounds: 7, For: 20 * time.Millisecond, Callers: 4}
	report, err := evaluate.Compare(t.Context(), lockers, quick)
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("\n%v", report)
	for _, r := range report.Results {
		if r.Failed != nil {
			t.Errorf("%s: %v", r.Name, r.Failed)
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
