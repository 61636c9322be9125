package jobrun

import (
	"context"
	"errors"
	"slices"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/feature/private"
)

// Run calls work under the attempt's locks, records its success, and releases them. It does nothing
// if the period is skipped.
func (a *Attempt) Run(ctx context.Context, work func(locked context.Context) error) error {
	if a.Held == nil {
		return nil
	}
	return hold(ctx, a.Held, func(locked context.Context) error {
		err := work(locked)
		if err == nil {
			return a.Record(ctx)
		}
		// The end of a timeout is a failure.
		stopped := errors.Is(ctx.Err(), context.Canceled) || private.UntilClose(a.job.Locker).Err() != nil
		if stopped && IsInterruption(ctx, err) {
			a.Uncount(ctx)
		}
		return err
	})
}

// IsInterruption reports whether the work's error only says that ctx has ended, or Close has begun.
func IsInterruption(ctx context.Context, err error) bool {
	ends := []error{context.Canceled, ctx.Err(), context.Cause(ctx), lock.ErrClosed}
	return slices.ContainsFunc(ends, func(end error) bool { return errors.Is(err, end) })
}

// hold is lock.Do for several locks that are held already. lock.FromContext finds the first.
func hold(ctx context.Context, held lock.Handles, fn func(context.Context) error) error {
	if len(held) == 0 {
		return fn(ctx)
	}
	inner, outer := held[:len(held)-1], held[len(held)-1]
	entered := false
	err := private.Hold(ctx, outer, func(ctx context.Context, _ *lock.Handle) error {
		entered = true
		return hold(ctx, inner, fn)
	})
	if !entered {
		_ = inner.Release(ctx) // what is not confirmed goes on in the background
	}
	return err
}
