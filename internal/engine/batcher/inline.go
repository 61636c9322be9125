package batcher

import (
	"context"
	"sync"
	"time"

	"github.com/interlock-go/lock/driver"
)

// doInline implements Batcher.DoInline. The call contains only r's claim, so it cannot repeat a name.
func (b *lane) doInline(ctx, quit context.Context, r *Request) bool {
	defer b.inline.Add(-1)
	if b.inline.Add(1) > b.maxInline || b.busy.Load() {
		return false
	}
	c := &r.Claim
	call := &r.firstInline
	if call.quit != nil { // the store may still refer to the Context of the earlier call
		call = new(inlineCall)
	}
	call.Context = ctx
	call.quit = quit
	call.end = time.Now().Add(r.Timeout)
	call.claims[0] = c
	defer call.finish()
	c.Sent = driver.Now()
	c.Answer = driver.Answer{}
	b.store.Do(call, call.claims[:])
	if c.State == driver.Unknown {
		awaitDeadline(ctx)
	}
	return true
}

// awaitDeadline waits for the end of a ctx whose Deadline has just passed: a client that watches
// the Deadline may return a moment before ctx ends.
func awaitDeadline(ctx context.Context) {
	if d, ok := ctx.Deadline(); ok && time.Until(d) < time.Millisecond {
		select {
		case <-ctx.Done():
		case <-time.After(50 * time.Millisecond):
		}
	}
}

// inlineCall is a call on the caller's goroutine. It is also the call's Context, which is
// done when the caller's ctx or quit is done, or the call times out. A Context of package
// context costs more than the rest of the call, so it is made only if the store calls Done.
type inlineCall struct {
	context.Context
	quit context.Context
	end  time.Time

	claims [1]*driver.Claim

	mu       sync.Mutex
	full     context.Context // nil until Done or finish is called
	cancel   context.CancelFunc
	returned bool // the caller may reuse its Context: see package ctxvalues
}

func (c *inlineCall) Deadline() (time.Time, bool) {
	if d, ok := c.Context.Deadline(); ok && d.Before(c.end) {
		return d, true
	}
	return c.end, true
}

func (c *inlineCall) Err() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.full != nil:
		return c.full.Err()
	case c.Context.Err() != nil:
		return c.Context.Err()
	case c.quit.Err() != nil:
		return context.Canceled
	case !time.Now().Before(c.end):
		return context.DeadlineExceeded
	}
	return nil
}

func (c *inlineCall) Done() <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.full == nil {
		full, cancel := context.WithDeadline(c.Context, c.end)
		stop := context.AfterFunc(c.quit, cancel)
		c.full = full
		c.cancel = func() { stop(); cancel() }
	}
	return c.full.Done()
}

// Value lets package context find the Context behind Done.
func (c *inlineCall) Value(key any) any {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.returned:
		return nil
	case c.full != nil:
		return c.full.Value(key)
	}
	return c.Context.Value(key)
}

// finish cancels the Context when the call has returned.
func (c *inlineCall) finish() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.returned = true
	if c.full == nil {
		c.full = canceledContext
	} else {
		c.cancel()
	}
}

var canceledContext = func() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return ctx
}()
