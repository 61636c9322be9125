package main

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/locktest"
)

// shelf is a Repository in memory. It has no fence: inventory_test.go tests that on Postgres.
type shelf struct {
	Repository
	stock  map[string]Totals
	onLoad func()
}

func (s *shelf) Load(context.Context, map[string]lock.Token, string, []string) (map[string]Totals, error) {
	if s.onLoad != nil {
		s.onLoad()
	}
	return s.stock, nil
}

func (s *shelf) Save(ctx context.Context, _ map[string]lock.Token, _ string, lines []Reservation) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	for _, line := range lines {
		s.stock[line.SKU] = Totals{Available: line.Remaining, Reserved: line.Quantity}
	}
	return nil
}

func (s *shelf) wantLamps(t *testing.T, available int) {
	t.Helper()
	if got := s.stock["lamp"].Available; got != available {
		t.Errorf("%d lamps are available, want %d", got, available)
	}
}

func serviceWithLamps(t *testing.T, locks lock.Locker, lamps int) (*Service, *shelf) {
	stock, err := lock.Fenced(locks, lock.FencingVolatile)
	must(t, err)
	repo := &shelf{stock: map[string]Totals{"lamp": {Available: lamps}}}
	return &Service{repo: repo, stock: stock, reports: locks}, repo
}

func TestReserve_LockIsHeld_GivesUpAfterMaxWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := locktest.New(t, lock.MaxWait(5*time.Second))
		service, repo := serviceWithLamps(t, locks, 10)
		other, err := locks.Another().TryAcquire(t.Context(), resource("lamp"))
		must(t, err)

		if err := service.Reserve(t.Context(), "order", Cart{"lamp": 3}); !errors.Is(err, lock.ErrHeld) {
			t.Errorf("got %v, want ErrHeld", err)
		}
		repo.wantLamps(t, 10)

		must(t, other.Release(t.Context()))
		must(t, service.Reserve(t.Context(), "order", Cart{"lamp": 3}))
		repo.wantLamps(t, 7)
	})
}

func TestReserve_CutOffDuringSlowWork_SavesNothingAndCanRetry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := locktest.New(t)
		service, repo := serviceWithLamps(t, locks, 10)
		var reconnect func()
		repo.onLoad = func() {
			reconnect = locks.CutOff(locks)
			time.Sleep(time.Hour) // passes at once under synctest
		}

		if err := service.Reserve(t.Context(), "order", Cart{"lamp": 3}); !errors.Is(err, lock.ErrLost) {
			t.Errorf("got %v, want ErrLost", err)
		}
		repo.wantLamps(t, 10)

		reconnect()
		repo.onLoad = nil
		must(t, service.Reserve(t.Context(), "order", Cart{"lamp": 3}))
		repo.wantLamps(t, 7)
	})
}
