package batcher

import (
	"context"
	"sync"
	"time"

	"github.com/interlock-go/lock/driver"
)

func (b *lane) doInline(ctx, quit context.Context, r *Request) bool {
	defer b.inline.Add(-1)
	if b.inline.Add(1) > b.most || b.busy.Load() {
		return false
	}
	call, c := &r.first, &r.Claim
	if call.quit != nil {
		call = new(inlineCall)
	}
	call.Context, call.quit, call.end, call.claims[0] = ctx, quit, time.Now().Add(r.Timeout), c
	defer call.over()
	c.Sent, c.Answer = driver.Now(), driver.Answer{}
	b.store.Do(call, call.claims[:])
	if c.State == driver.Unknown {
		settle(ctx)
	}
	return true
}

// settle waits for the end of a ctx whose Deadline has just passed: a client that watches
// the Deadline may return a moment before ctx ends.
func settle(ctx context.Context) {
	if d, ok := ctx.Deadline(); ok && time.Until(d) < time.Millisecond {
		select {
		case <-ctx.Done():
		case <-time.After(50 * time.Millisecond):
		}
	}
}

// inlineCall is a call that its caller makes by itself. It is also the call's Context, which
// ends with the caller's ctx, with quit, or when its time is over. A Context of package
// context costs more than the rest of the call, so it is made only if the store calls Done.
type inlineCall struct {
	context.Context
	quit context.Context
	end  time.Time

	claims [1]*driver.Claim

	mu       sync.Mutex
	full     context.Context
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
		c.full, c.cancel = full, func() { stop(); cancel() }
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

// over ends the Context when the call has returned.
func (c *inlineCall) over() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.returned = true
	if c.full == nil {
		c.full = ended
	} else {
		c.cancel()
	}
}

var ended = func() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return ctx
}()
