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

// Handles are the locks that All or TryAll took, in the order of its names. Each has its own
// fencing token. The methods may be called from many goroutines at once.
type Handles []*Handle

// All waits until it holds the locks of all names. If it cannot have one, it releases the
// others, and MinHold does not apply to them.
//
// All acquires the first name in byte order, and then tries the others together. Before it waits
// for a name, it releases every later one, so callers of All never deadlock with each other.
// They can if a caller already holds a lock, or acquires another one later.
//
// If l wraps a Locker, All calls its Acquire for one name after the other, in byte order.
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
		m := multiLock{locker: l, names: names, order: order, opts: opts, wait: true}
		hs, err := m.take(ctx)
		if !errors.Is(err, ErrLost) || ctx.Err() != nil { // a loss before all are held starts over
			return hs, err
		}
	}
}

// TryAll is like [All], but makes one attempt for each name. If it cannot have them all, it
// releases the others, and returns the error of the first name in byte order that failed, such
// as a [*HeldError].
//
// If several callers try the same free names at once, one of them succeeds. If their lists only
// overlap, all of them may get ErrHeld.
//
// If l wraps a Locker, TryAll calls its TryAcquire for one name after the other, in byte order.
func TryAll(ctx context.Context, l Locker, names []string, opts ...Option) (Handles, error) {
	order, err := fixedOrder(ctx, l, names)
	if err != nil {
		return nil, fmt.Errorf("try all of %d locks: %w", len(names), err)
	}
	m := multiLock{locker: l, names: names, order: order, opts: opts}
	return m.take(ctx)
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
	if ctx == nil {
		ctx = context.Background()
	}
	joined := joinLocks(handleContext{ctx, hs[len(hs)-1]})
	for _, h := range hs {
		joined.add(h)
	}
	return joined.ctx, joined.close
}

// joinedLocks has a Context that ends with any of its locks. A chain of [Handle.Join] would make
// each look-up of a value pass all of them.
type joinedLocks struct {
	ctx    context.Context
	cancel context.CancelCauseFunc
	stops  []func() bool
}

func joinLocks(parent context.Context) *joinedLocks {
	ctx, cancel := context.WithCancelCause(parent)
	return &joinedLocks{ctx: ctx, cancel: cancel}
}

func (j *joinedLocks) add(h *Handle) {
	held := h.Context()
	end := func() { j.cancel(context.Cause(held)) }
	j.stops = append(j.stops, context.AfterFunc(held, end))
	if held.Err() != nil {
		end() // at once: AfterFunc uses another goroutine
	}
}

func (j *joinedLocks) close() {
	for _, stop := range j.stops {
		stop()
	}
	j.cancel(context.Canceled)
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
