package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/cmd/interlock/internal/report"
	"github.com/interlock-go/lock/cmd/interlock/internal/supervise"
	"github.com/interlock-go/lock/internal/feature/jobrun"
)

// plainSource takes the lock NAME, and releases it.
type plainSource struct {
	*runOptions

	done doneMarker
	kept keptLock
}

func (s *plainSource) take(ctx context.Context, r *report.Reporter, l lock.Locker) (grant, error) {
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
		r.Skipped("done", fmt.Sprintf("skipped: another run of %q has succeeded", s.name))
		err = errSkipped
	}
	return grant{handle: h}, err
}

func (s *plainSource) giveBack(h *lock.Handle, end supervise.Ending) (keptLock, error) {
	var notRecorded error
	if s.skipIfDone > 0 && end.Succeeded() {
		if err := s.done.set(h.Context()); err != nil {
			notRecorded = fmt.Errorf("%w: %w", jobrun.ErrNotRecorded, err)
		} else {
			s.kept = keptLock{"--skip-if-done", time.Now().Add(s.skipIfDone)}
		}
	}
	released := release(h)
	if errors.Is(released, lock.ErrLost) { // the loss is why there is no record
		return s.kept, released
	}
	return s.kept, cmp.Or(notRecorded, released)
}

// doneMarker implements --skip-if-done. A held lock does not tell whether its holder
// works, failed or died, so success is recorded in a second lock that MinHold keeps. It is
// read and written only under the job's lock.
type doneMarker struct {
	locker lock.Locker
	name   string
	keep   time.Duration
}

func (o *runOptions) marker(l lock.Locker) doneMarker {
	return doneMarker{l, o.name + ":done", o.skipIfDone}
}

// validate finds out, without a request, whether the store would refuse the marker.
func (m doneMarker) validate() error {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	if err := m.set(ctx); errors.Is(err, lock.ErrInvalid) || errors.Is(err, lock.ErrUnsupported) {
		return fmt.Errorf("--skip-if-done: %w", err)
	}
	return nil
}

func (m doneMarker) isSet(ctx context.Context) (bool, error) {
	entries, err := inspect(ctx, m.locker, m.name)
	return isHeld(entries), err
}

func (m doneMarker) set(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	// MaxHold overrides the job's, which may be shorter than keep.
	h, err := m.locker.Acquire(ctx, m.name, lock.MinHold(m.keep), lock.MaxHold(m.keep+attemptTimeout))
	if err != nil {
		return err
	}
	return h.Release(ctx)
}
