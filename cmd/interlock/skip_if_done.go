package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/interlock-go/lock"
)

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
