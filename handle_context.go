package lock

import "context"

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
		h.hctx, h.cancel = context.WithCancelCause(handleContext{context.WithoutCancel(h.ctx), h})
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
	hctx := h.Context()
	joined, cancel := context.WithCancelCause(handleContext{ctx, h})
	stop := context.AfterFunc(hctx, func() { cancel(context.Cause(hctx)) })
	if hctx.Err() != nil {
		cancel(context.Cause(hctx)) // before Join returns: AfterFunc uses another goroutine
	}
	return joined, func() {
		stop()
		cancel(context.Canceled)
	}
}

// handleContext is a Context in which FromContext finds h.
type handleContext struct {
	context.Context
	h *Handle
}

type handleKey struct{}

func (c handleContext) Value(key any) any {
	if key == (handleKey{}) {
		return c.h
	}
	return c.Context.Value(key)
}

// FromContext returns the Handle from whose Context or Join ctx is derived; the innermost,
// if there are several.
func FromContext(ctx context.Context) (*Handle, bool) {
	if ctx == nil {
		return nil, false
	}
	h, ok := ctx.Value(handleKey{}).(*Handle)
	return h, ok && h != nil
}
