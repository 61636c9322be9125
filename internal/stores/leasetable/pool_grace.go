package leasetable

import (
	"context"

	"github.com/interlock-go/lock/internal/base/await"
	"github.com/interlock-go/lock/internal/base/backoff"
)

// graceConn is a connection of the store's own, whose statements outlive their ctx. Drivers close a
// connection whose statement times out. While the server accepts no new ones, one late answer would
// so cost every held lock. The caller still returns when ctx ends: see withConn.
type graceConn struct {
	Conn
	pool   *pool
	member *member
}

// run calls statement with a context that only the pool ends, and only after ctx has ended.
func (c graceConn) run(ctx context.Context, statement func(context.Context) error) error {
	abandoned := make(chan struct{})
	detached, finish := await.Outlive(ctx, func(running context.Context, cancel context.CancelFunc) {
		defer close(abandoned)
		if wait := c.pool.answerTimeout(); wait > pingTimeout && !backoff.Sleep(running, wait) {
			return // a slow server has answered after all, and is spared a login
		}
		c.pool.distrust(c.member)
		c.pool.own.Abandon(c.member, func() {
			c.member.interrupted.Store(true)
			cancel()
		})
		c.pool.own.Replace() // now, since a statement that is blocked may hold row locks
	})
	err := statement(detached)
	outlived := finish()
	if outlived {
		<-abandoned // before the connection goes back
	}
	return err
}

func (c graceConn) Query(ctx context.Context, row func(Scanner) error, query string, args ...any) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	return c.run(ctx, func(ctx context.Context) error { return c.Conn.Query(ctx, row, query, args...) })
}

func (c graceConn) Exec(ctx context.Context, statement string, args ...any) (changed int64, err error) {
	if err := ctx.Err(); err != nil {
		return 0, err
	}
	err = c.run(ctx, func(ctx context.Context) (err error) {
		changed, err = c.Conn.Exec(ctx, statement, args...)
		return err
	})
	return changed, err
}

func (c graceConn) Ping(ctx context.Context) error { return c.run(ctx, c.Conn.Ping) }
