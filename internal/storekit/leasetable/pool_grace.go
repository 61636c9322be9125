package leasetable

import (
	"context"
	"time"
)

// lastConnGrace is how long a statement may outlive its caller on a connection that cannot be replaced.
const lastConnGrace = 15 * time.Second

// graceConn is a connection of the store's own. Drivers close a connection whose statement times
// out. While the server accepts no new ones, one late answer would so cost every held lock.
type graceConn struct {
	Conn
	pool *pool
}

// extend returns the context for a statement: ctx, or a longer one on the last connection. The
// caller still returns when ctx ends: see withConn.
func (c graceConn) extend(ctx context.Context) (context.Context, func()) {
	deadline, ok := ctx.Deadline()
	if !ok || ctx.Err() != nil || c.pool.failed.Load() == nil || c.pool.open.Load() > 1 {
		return ctx, func() {}
	}
	return context.WithDeadline(c.pool.life, deadline.Add(lastConnGrace))
}

func (c graceConn) Query(ctx context.Context, row func(Scanner) error, query string, args ...any) error {
	ctx, cancel := c.extend(ctx)
	defer cancel()
	return c.Conn.Query(ctx, row, query, args...)
}

func (c graceConn) Exec(ctx context.Context, statement string, args ...any) (int64, error) {
	ctx, cancel := c.extend(ctx)
	defer cancel()
	return c.Conn.Exec(ctx, statement, args...)
}

func (c graceConn) Ping(ctx context.Context) error {
	ctx, cancel := c.extend(ctx)
	defer cancel()
	return c.Conn.Ping(ctx)
}
