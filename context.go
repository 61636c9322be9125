package lock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"sync"

	"github.com/interlock-go/lock/internal/base/fencewrite"
)

// Context returns a Context that ends with the lock, before it expires at the store. It
// has the values of Acquire's ctx, but not its cancellation. Its cause (see
// [context.Cause]) is then a [*LostError], ErrReleased or ErrClosed.
//
// It can end late in three cases. If the store loses the lock, the next renewal finds
// that out. After the process was stopped or the machine suspended,
// Err is right at once, but the Context takes up to one second, or a tenth of the TTL if
// that is less. Postgres and MySQL free a lock when its connection breaks, and the holder
// may not notice the break at once: their pages say how late it can be.
func (h *Handle) Context() context.Context {
	if h == nil || h.l == nil {
		ctx, cancel := context.WithCancelCause(context.Background())
		cancel(ErrReleased)
		return ctx
	}
	h.Err()
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.hctx == nil {
		h.hctx, h.cancel = context.WithCancelCause(&lockContext{Context: context.WithoutCancel(h.ctx), h: h})
		if h.ended != nil {
			h.cancel(h.ended)
		}
	}
	return h.hctx
}

// Join returns a Context that has the values of ctx, and ends with ctx or with the lock,
// whichever is first. Its cause tells which. Call the CancelFunc to free its resources.
func (h *Handle) Join(ctx context.Context) (context.Context, context.CancelFunc) {
	if ctx == nil {
		ctx = context.Background()
	}
	return Handles{h}.join(&lockContext{Context: ctx, h: h})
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
	// One Context serves all locks. A chain of Handle.Join would make each look-up of a value pass all of them.
	return hs.join(&lockContext{Context: ctx, h: hs[len(hs)-1], others: slices.Clone(hs[:len(hs)-1])})
}

// join returns a Context that ends with parent or with any of the locks.
func (hs Handles) join(parent context.Context) (context.Context, context.CancelFunc) {
	joined, cancel := context.WithCancelCause(parent)
	stops := make([]func() bool, len(hs))
	for i, h := range hs {
		held := h.Context()
		end := func() { cancel(context.Cause(held)) }
		stops[i] = context.AfterFunc(held, end)
		if held.Err() != nil {
			end() // before Join returns: AfterFunc uses another goroutine
		}
	}
	return joined, func() {
		for _, stop := range stops {
			stop()
		}
		cancel(context.Canceled)
	}
}

// lockContext adds a lock, or several that were joined, to the values of a Context.
type lockContext struct {
	context.Context
	h      *Handle // for FromContext
	others Handles
}

// lockContextKey finds the innermost lockContext.
type lockContextKey struct{}

func (c *lockContext) Value(key any) any {
	switch key.(type) {
	case lockContextKey:
		return c
	case fencewrite.SeveralTokensKey:
		return slices.ContainsFunc(c.others, func(h *Handle) bool { _, ok := h.Token(); return ok })
	}
	return c.Context.Value(key)
}

func lockContextOf(ctx context.Context) *lockContext {
	c, _ := ctx.Value(lockContextKey{}).(*lockContext)
	return c
}

// locksOf yields the locks from which ctx is derived, and whether each is of the innermost Do or Join.
func locksOf(ctx context.Context) iter.Seq2[*Handle, bool] {
	return func(yield func(*Handle, bool) bool) {
		first := lockContextOf(ctx)
		for c := first; c != nil; c = lockContextOf(c.Context) {
			if !yield(c.h, c == first) {
				return
			}
			for _, h := range c.others {
				if !yield(h, c == first) {
					return
				}
			}
		}
	}
}

// isOwn reports whether ctx comes from a held lock of that name.
func (l *locker) isOwn(ctx context.Context, name string) bool {
	for h := range locksOf(ctx) {
		if h.Name() == name && h.l == l && h.Err() == nil {
			return true
		}
	}
	return false
}

// FromContext returns the Handle from whose Context or Join ctx is derived. If there are several, it
// returns the innermost, and the last of those that were taken together.
func FromContext(ctx context.Context) (*Handle, bool) {
	if ctx == nil {
		return nil, false
	}
	if c := lockContextOf(ctx); c != nil {
		return c.h, c.h != nil
	}
	return nil, false
}

// Confirm asks the store now whether all locks of ctx are still held, and renews them. These are the
// locks of the [Do] or [DoAll] that made ctx, and of every one around it. Call Confirm just before a
// step that no fence protects, such as a payment. A lock can still be lost during that step, so make
// the step idempotent.
//
// Confirm returns ErrLost if any lock is lost, and ErrUnavailable if a store did not answer. It returns
// ErrReleased if the innermost Do has returned, and ErrInvalid if ctx has no lock. It ignores an outer
// lock that was released, if ctx has not ended with it.
func Confirm(ctx context.Context) error {
	if ctx == nil {
		return fmt.Errorf("confirm: %w: nil Context", ErrInvalid)
	}
	var hs Handles
	seen := make(map[*Handle]bool)
	for h, isInnermost := range locksOf(ctx) {
		if !seen[h] && (isInnermost || !errors.Is(h.Err(), ErrReleased)) {
			seen[h] = true
			hs = append(hs, h)
		}
	}
	if len(hs) == 0 {
		return fmt.Errorf("confirm: %w: the Context has no lock: pass the one that Do gives its function", ErrInvalid)
	}
	if err := hs.whyNotHeld("confirm"); err != nil {
		return err
	}
	errs := make([]error, len(hs))
	var wg sync.WaitGroup
	for i, h := range hs {
		wg.Go(func() { errs[i] = h.Confirm(ctx) })
	}
	wg.Wait()
	return cmp.Or(hs.whyNotHeld("confirm"), cmp.Or(errs...)) // a loss ends ctx, and so fails the other requests too
}
