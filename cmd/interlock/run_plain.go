package main

import (
	"context"
	"fmt"
	"time"

	"github.com/interlock-go/lock"
)

// plainSource takes the lock NAME, and releases it.
type plainSource struct {
	*runOptions

	done doneMarker
	kept keptLock
}

func (s *plainSource) take(ctx context.Context, r *reporter, l lock.Locker) (grant, error) {
	if s.done = s.marker(l); s.skipIfDone > 0 {
		if err := s.done.validate(); err != nil {
			return grant{}, err
		}
	}
	take := takeNamed(l, s.name, s.slots)
	if s.shared {
		if g := l.Guarantees(); !g.Shared {
			return grant{}, fmt.Errorf("--shared: %w: %s has no shared locks: omit the flag, or move to a store that has them, such as mysql+table://", lock.ErrUnsupported, g.Backend)
		}
		take = takeWith(l, s.name, lock.Shared())
	}
	h, err := s.acquire(ctx, r, l, s.name, take)
	s.kept = keptLock{"--min-hold", time.Now().Add(s.minHold)}
	if err != nil || s.skipIfDone == 0 {
		return grant{handle: h}, err
	}
	done, err := s.done.isSet(ctx)
	if err == nil && done {
		r.skipped("done", fmt.Sprintf("skipped: another run of %q has succeeded", s.name))
		err = errSkipped
	}
	return grant{handle: h}, err
}

func (s *plainSource) giveBack(r *reporter, h *lock.Handle, succeeded bool) (keptLock, error) {
	if s.skipIfDone > 0 && succeeded {
		if err := s.done.set(h.Context()); err != nil {
			r.warn("done", "command succeeded but may run again: cannot record success: "+err.Error())
		} else {
			s.kept = keptLock{"--skip-if-done", time.Now().Add(s.skipIfDone)}
		}
	}
	return s.kept, release(h)
}
