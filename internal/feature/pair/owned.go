package pair

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/ulid"
	"github.com/interlock-go/lock/internal/feature/private"
)

// This file has what a pair does only for Lockers that it opened itself, and nobody else uses.

// Warnings returns those of the owned stores, whose Lockers have no Logger, each after its store's name.
func (s *Store) Warnings() []string {
	var all []string
	for i := range s.sides {
		if store, ok := s.sides[i].store.(driver.Warner); ok && s.owned {
			for _, message := range store.Warnings() {
				all = append(all, s.sideName(i)+": "+message)
			}
		}
	}
	return all
}

// Close closes the owned Lockers. The pair has not released their locks, so work may still run under them.
func (s *Store) Close() error {
	if !s.owned {
		return nil
	}
	var errs [2]error
	var wg sync.WaitGroup
	for i, l := range s.Sides() {
		wg.Go(func() {
			parts, _ := private.PartsOf(l)
			parts.LeaveHeld()
			errs[i] = s.Named(i, l.Close())
		})
	}
	wg.Wait()
	return errors.Join(errs[:]...)
}

// minHoldCheck is the Left of a pair whose MinHold still needs this process. The pair's Locker
// asks again after a third of it, which costs no request.
const minHoldCheck = 3 * time.Second

// releaseWithMinHold leaves the rest of MinHold to the two Lockers, so that it outlasts the
// process wherever it does on one store.
func (s *Store) releaseWithMinHold(ctx context.Context, ls *locks, c *driver.Claim) {
	ls.unwatch()
	end := driver.Now().Add(c.MinHoldLeft)
	var needed [2]time.Duration
	s.each(ls, c, func(i int, h *lock.Handle) (err error) {
		needed[i], err = private.ReleaseAt(ctx, h, end)
		return err
	})
	if c.State == driver.Gone && c.Err == nil && max(needed[0], needed[1]) > 0 {
		c.Answer = driver.Answer{State: driver.Granted, Left: minHoldCheck}
	}
}

// isOneStore reports whether the two URLs are spellings of one store: a new name that is locked on
// one side is then held on the other. If a store fails, it reports false, and the next call asks again.
func (s *Store) isOneStore(ctx context.Context) bool {
	if !s.owned || !s.sameKind || s.distinct.Load() {
		return false
	}
	name := "interlock-probe-" + ulid.New()
	try := func() error {
		return lock.TryDo(ctx, s.sides[1].Locker, name, func(context.Context, *lock.Handle) error { return nil })
	}
	held := false
	err := lock.TryDo(ctx, s.sides[0].Locker, name, func(context.Context, *lock.Handle) error {
		err := try()
		held = errors.Is(err, lock.ErrHeld)
		return err
	})
	if err == nil {
		s.distinct.Store(true)
	}
	return held && try() == nil // a store that is recovering may report every name as held
}
