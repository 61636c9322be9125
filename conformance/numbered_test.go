package conformance_test

import (
	"context"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/conformance"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/storekit/slot"
	"github.com/interlock-go/lock/internal/stores/memstore"
)

// numbered is a store in memory whose semaphores are numbered locks with the flaw.
func numbered(flaw string) conformance.Subject {
	locks, s := memstore.New(), brokenMemory("")
	s.Open = func(_ context.Context, _ string, opts ...lock.SetupOption) (lock.Locker, error) {
		return lock.New(&numberedStore{Store: locks, flaw: flaw}, opts...)
	}
	return s
}

type numberedStore struct {
	*memstore.Store
	slots slot.Numbered
	flaw  string
}

func (s *numberedStore) Traits() driver.Traits {
	t := s.Store.Traits()
	t.NumberedSlots, t.FIFO = true, false
	return t
}

func (s *numberedStore) Wait(ctx context.Context, c *driver.Claim) {
	if !s.slots.Wait(ctx, s, c) {
		s.Store.Wait(ctx, c)
	}
}

func (s *numberedStore) Do(ctx context.Context, claims []*driver.Claim) {
	c := claims[0]
	switch {
	case s.flaw == "takes a number without the name" && c.Others == driver.Any:
		c.Name = "elsewhere"
	case s.flaw == "renews no numbers" && c.Op == driver.Renew && slot.IsInternal(c.Name):
		c.State = driver.Granted
		return
	case s.flaw == "keeps no number's MinHold" && slot.IsInternal(c.Name):
		c.Keep = 0
	case s.flaw == "lets slot waiters only poll":
		c.Queue = false
		defer func() { c.Again = 1700 * time.Millisecond }()
	}
	if !s.slots.Do(ctx, s, claims) {
		s.Store.Do(ctx, claims)
	}
}

func (s *numberedStore) Revoke(ctx context.Context, e driver.Entry) error {
	if s.flaw == "breaks no slot" {
		return nil
	}
	return s.Store.Revoke(ctx, e)
}
