package redlock

import (
	"context"
	"sync"
	"time"
)

// sharedDeadline makes Contexts that end after a fixed time, or up to a quarter later. Calls that
// begin soon after each other share one: a Context for each would cost too much.
type sharedDeadline struct {
	life  context.Context
	after time.Duration

	mu    sync.Mutex
	ctx   context.Context
	since time.Time // when ctx was made
}

func (d *sharedDeadline) next() context.Context {
	d.mu.Lock()
	defer d.mu.Unlock()
	if now := time.Now(); d.ctx == nil || now.Sub(d.since) > d.after/4 {
		ctx, cancel := context.WithTimeout(d.life, d.after+d.after/4)
		context.AfterFunc(ctx, cancel)
		d.ctx = ctx
		d.since = now
	}
	return d.ctx
}
