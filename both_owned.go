package lock

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/ulid"
)

// This file has what a pair does only for Lockers that it opened itself, and nobody else uses.

// Warnings returns those of the owned stores, whose Lockers have no Logger.
func (b *both) Warnings() []string {
	var all []string
	for i, l := range b.owned {
		if w, ok := l.store.(driver.Warner); ok {
			for _, warning := range w.Warnings() {
				all = append(all, b.sideName(i)+": "+warning)
			}
		}
	}
	return all
}

// Close closes the owned Lockers.
func (b *both) Close() error {
	var errs [2]error
	var wg sync.WaitGroup
	for i, l := range b.owned {
		l.leaveHeld()
		wg.Go(func() { errs[i] = b.named(i, l.Close()) })
	}
	wg.Wait()
	return errors.Join(errs[:]...)
}

// leaveHeld makes Close neither free the held locks nor wait for them. The pair has not released
// them, so work may still run under them.
func (l *locker) leaveHeld() {
	for _, h := range l.scheduler.Owners() {
		h.mu.Lock()
		held := h.wasHeld() && h.releaser == nil
		if held {
			h.running++ // a renewal that is under way may schedule it again
		}
		h.mu.Unlock()
		if !held {
			continue
		}
		l.scheduler.Remove(&h.entry)
		if l.traits.Ends == EndsProcess { // no store will end it, and a closed pair sends no release
			time.AfterFunc(h.TTL(), func() { h.giveUp() })
		}
	}
}

// minHoldCheck is the Left of a pair whose MinHold still needs this process. The pair's Locker
// asks again after a third of it, which costs no request.
const minHoldCheck = 3 * time.Second

// releaseWithMinHold leaves the rest of MinHold to the two Lockers, so that it outlasts the
// process wherever it does on one store.
func (b *both) releaseWithMinHold(ctx context.Context, p *pair, c *driver.Claim) {
	p.unwatch()
	end := driver.Now().Add(c.MinHoldLeft)
	var needed [2]time.Duration
	b.each(p, c, func(i int, h *Handle) error {
		h.mu.Lock()
		if h.isOurs() { // nothing reads minHold until that changes, and options gave h its own settings
			h.minHold = end.Sub(h.began)
		}
		h.mu.Unlock()
		err := h.Release(ctx)
		r := h.ensureReleaser(stateReleasing)
		r.mu.Lock()
		defer r.mu.Unlock()
		needed[i] = r.minHoldLeft()
		return err
	})
	if c.State == driver.Gone && c.Err == nil && max(needed[0], needed[1]) > 0 {
		c.Answer = driver.Answer{State: driver.Granted, Left: minHoldCheck}
	}
}

// isOneStore reports whether the two URLs are spellings of one store: a new name that is locked on
// one side is then held on the other. If a store fails, it reports false, and the next call asks again.
func (b *both) isOneStore(ctx context.Context) bool {
	if b.owned == nil || !b.tie || b.distinct.Load() {
		return false
	}
	name := "interlock-probe-" + ulid.New()
	try := func() error {
		return TryDo(ctx, b.owned[1], name, func(context.Context, *Handle) error { return nil })
	}
	held := false
	err := TryDo(ctx, b.owned[0], name, func(context.Context, *Handle) error {
		err := try()
		held = errors.Is(err, ErrHeld)
		return err
	})
	if err == nil {
		b.distinct.Store(true)
	}
	return held && try() == nil // a store that is recovering may report every name as held
}
