package main

import (
	"context"
	"errors"
	"maps"
	"testing"
	"testing/synctest"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/fence"
	"github.com/interlock-go/lock/locktest"
)

// shelf is a Repository in memory.
type shelf struct {
	Repository
	fence locktest.Fence
	stock map[string]Totals
}

func withLamps(n int) *shelf { return &shelf{stock: map[string]Totals{"lamp": {Available: n}}} }

func (s *shelf) Load(ctx context.Context, tokens map[string]lock.Token, _ string, _ []string) (stock map[string]Totals, err error) {
	err = s.fence.WriteAll(ctx, tokens, func() error {
		stock = maps.Clone(s.stock)
		return nil
	})
	return stock, err
}

func (s *shelf) Save(ctx context.Context, tokens map[string]lock.Token, _ string, lines []Reservation) error {
	return s.fence.WriteAll(ctx, tokens, func() error {
		for _, line := range lines {
			s.stock[line.SKU] = Totals{Available: line.Remaining, Reserved: line.Quantity}
		}
		return nil
	})
}

func (s *shelf) wantLamps(t *testing.T, available int) {
	t.Helper()
	if got := s.stock["lamp"].Available; got != available {
		t.Errorf("%d lamps are available, want %d", got, available)
	}
}

// pausing calls pause before each Save.
type pausing struct {
	Repository
	pause func()
}

func (p pausing) Save(ctx context.Context, tokens map[string]lock.Token, orderID string, lines []Reservation) error {
	p.pause()
	return p.Repository.Save(ctx, tokens, orderID, lines)
}

func TestReserve_HolderIsPaused_IsRefused(t *testing.T) { testPausedBuyer(t, withLamps(1), "lamp") }

// The first buyer wakes up between the read and the write of the second. If tokens were compared
// only on writes, both would sell the last unit.
func testPausedBuyer(t *testing.T, repo Repository, sku string) {
	locks := locktest.New(t)
	first := &Service{stock: locks.Fenced(), repo: pausing{repo, func() {
		locks.Pause(resource(sku))
		must(t, locks.Fenced().DoAll(t.Context(), []string{resource(sku)}, func(ctx context.Context, tokens map[string]lock.Token) error {
			_, err := repo.Load(ctx, tokens, "second", []string{sku})
			return err
		}))
	}}}
	if err := first.Reserve(t.Context(), "first", Cart{sku: 1}); !errors.Is(err, fence.ErrStale) {
		t.Errorf("got %v, want ErrStale", err)
	}
	must(t, (&Service{stock: locks.Fenced(), repo: repo}).Reserve(t.Context(), "second", Cart{sku: 1}))
}

func TestReserve_LockIsHeld_GivesUpAfterMaxWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks, repo := locktest.New(t), withLamps(10)
		_, err := locks.TryAcquire(t.Context(), resource("lamp"))
		must(t, err)

		service := &Service{stock: locks.Fenced(lock.MaxWait(5 * time.Second)), repo: repo}
		if err := service.Reserve(t.Context(), "order", Cart{"lamp": 3}); !errors.Is(err, lock.ErrHeld) {
			t.Errorf("got %v, want ErrHeld", err)
		}
		repo.wantLamps(t, 10)
	})
}
