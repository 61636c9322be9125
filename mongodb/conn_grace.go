package mongodb

import (
	"context"
	"time"

	"github.com/interlock-go/lock/internal/base/await"
	"github.com/interlock-go/lock/internal/base/backoff"
)

const (
	commandGrace = 15 * time.Second // how long a command may outlive its timeout
	maxOverdue   = 16               // such commands at a time
)

// withGrace returns when ctx ends, but lets the command go on while the server answers no other.
// The driver would close its connection, and the server may accept no new one. If it does accept
// them, checkSilence ends the wait. The user's own client gets no grace, since it lacks that check.
func (c *collection) withGrace[T any](ctx context.Context, command func(context.Context) (T, error)) (T, error) {
	deadline, ok := ctx.Deadline()
	if !ok || c.dialer == nil || !c.opened {
		return command(ctx)
	}
	return await.Call(ctx, func() (T, error) {
		longer, finish := await.OutliveDuring(ctx, c.waitWhileSilent)
		defer finish()
		longer, cancel := context.WithDeadline(longer, deadline.Add(commandGrace))
		defer cancel()
		result, err := command(longer)
		if err == nil {
			c.answers.Add(1)
		}
		return result, err
	}, nil)
}

func (c *conn) waitWhileSilent(ctx context.Context) {
	defer c.overdue.Add(-1)
	if c.overdue.Add(1) > maxOverdue {
		return
	}
	for before := c.answers.Load(); c.answers.Load() == before; {
		if !backoff.Sleep(ctx, time.Second) {
			return
		}
	}
}
