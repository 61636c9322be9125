package lock

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"
)

// Handles are the locks that All took, in the order of its names. Each has its own
// fencing token. The methods may be called from many goroutines at once.
type Handles []*Handle

// All waits until it holds the locks of all names. If it cannot have one, it releases the
// others. It takes them in the order of their bytes, so callers of All never deadlock
// with each other. They can if a caller already holds a lock, or acquires another one
// later.
//
// opts apply to each lock, but MaxWait to all of them together.
func All(ctx context.Context, l Locker, names []string, opts ...Option) (Handles, error) {
	order, err := fixedOrder(ctx, l, names)
	if err != nil {
		return nil, fmt.Errorf("acquire all of %d locks: %w", len(names), err)
	}
	if limit := maxWaitOf(opts); limit > 0 {
		limited, cancel := limitWait(ctx, limit)
		defer cancel()
		ctx = limited
	}
	for {
		all := make(Handles, len(names))
		err := all.take(ctx, l, names, order, opts)
		switch {
		case err == nil:
			return all, nil
		case errors.Is(err, ErrLost) && ctx.Err() == nil: // a lock was lost during the wait for the next
			continue
		}
		return nil, err
	}
}

// maxWaitOf returns the MaxWait in opts, or 0.
func maxWaitOf(opts []Option) time.Duration {
	var s settings
	for _, o := range opts {
		if !isNil(o) {
			_ = o.apply(&s) // Acquire returns the error
		}
	}
	return s.maxWait
}

// fixedOrder returns the order in which to take the names, as indexes.
func fixedOrder(ctx context.Context, l Locker, names []string) ([]int, error) {
	switch {
	case ctx == nil:
		return nil, fmt.Errorf("%w: nil Context", ErrInvalid)
	case isNil(l):
		return nil, fmt.Errorf("%w: nil Locker", ErrInvalid)
	case len(names) == 0:
		return nil, fmt.Errorf("%w: no names", ErrInvalid)
	}
	order := make([]int, len(names))
	for i := range order {
		order[i] = i
		if err := checkName(names[i]); err != nil {
			return nil, err
		}
	}
	slices.SortFunc(order, func(a, b int) int { return strings.Compare(names[a], names[b]) })
	for i := range order[1:] {
		if name := names[order[i]]; name == names[order[i+1]] {
			return nil, fmt.Errorf("%w: duplicate name %.64q", ErrInvalid, name)
		}
	}
	return order, nil
}

// take fills hs, or releases what it took. The loss of a lock ends the wait for the next.
func (hs Handles) take(ctx context.Context, l Locker, names []string, order []int, opts []Option) error {
	var taken Handles
	defer func() {
		if len(taken) < len(hs) {
			taken.giveBack()
		}
	}()
	for _, i := range order {
		h, err := l.Acquire(ctx, names[i], opts...)
		switch {
		case err != nil:
			return err
		case h == nil || h.l == nil:
			return fmt.Errorf("acquire %.64q: %w: the Locker returned no Handle", names[i], ErrInvalid)
		}
		taken, hs[i] = append(taken, h), h
		joined, cancel := h.Join(ctx)
		defer cancel()
		ctx = joined //nolint:fatcontext // each wait ends with any lock taken before it
	}
	return nil
}

// giveBack releases the locks, and waits a moment for the store's answers: the caller, or
// somebody whom it tells, may want one of them at once.
func (hs Handles) giveBack() {
	attempts := make([]*attempt, len(hs))
	for i, h := range hs {
		attempts[i] = h.giveUp()
	}
	moment := time.After(50 * time.Millisecond)
	for _, a := range attempts {
		select {
		case <-a.done:
		case <-moment:
			return
		}
	}
}

// Err returns nil while all locks are held, and else the [Handle.Err] of the first that
// is not.
func (hs Handles) Err() error {
	if len(hs) == 0 {
		return ErrReleased
	}
	for _, h := range hs {
		if err := h.Err(); err != nil {
			return err
		}
	}
	return nil
}

// Join returns a Context that ends with ctx or with the first lock that ends; see
// [Handle.Join].
func (hs Handles) Join(ctx context.Context) (context.Context, context.CancelFunc) {
	if len(hs) == 0 {
		return (*Handle)(nil).Join(ctx)
	}
	cancels := make([]context.CancelFunc, len(hs))
	for i, h := range hs {
		ctx, cancels[i] = h.Join(ctx) //nolint:fatcontext // it ends with any of them
	}
	return ctx, func() {
		for _, cancel := range slices.Backward(cancels) {
			cancel()
		}
	}
}

// Release releases all locks at once, and joins the errors of [Handle.Release].
func (hs Handles) Release(ctx context.Context) error {
	if len(hs) == 0 {
		return ErrReleased
	}
	errs := make([]error, len(hs))
	var wg sync.WaitGroup
	for i, h := range hs {
		wg.Go(func() { errs[i] = h.Release(ctx) })
	}
	wg.Wait()
	return errors.Join(errs...)
}
