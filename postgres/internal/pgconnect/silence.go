package pgconnect

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/interlock-go/lock/internal/base/backoff"
	"github.com/interlock-go/lock/internal/storekit/dialer"
)

// MaxLogin limits a login that the server keeps answering.
const MaxLogin = 30 * time.Second

// untilSilent returns a ctx for a login with config, which times out once the server has sent nothing for
// addressTimeout. A limit on the whole login would make a slow server begin one after another.
func untilSilent(ctx context.Context, config *pgconn.Config) (context.Context, context.CancelFunc) {
	var socket atomic.Pointer[net.Conn]
	dial := config.DialFunc
	config.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := dial(ctx, network, addr)
		if err == nil {
			socket.Store(&conn)
		}
		return conn, err
	}
	ctx, stop := context.WithTimeout(ctx, MaxLogin)
	ctx, cancel := context.WithCancelCause(ctx)
	go func() {
		for left := addressTimeout; left > 0 && backoff.Sleep(ctx, left); {
			left = 0
			if conn := socket.Load(); conn != nil {
				left = time.Until(dialer.HeardAt(*conn).Add(addressTimeout))
			}
		}
		cancel(context.DeadlineExceeded)
	}()
	return timeoutContext{ctx}, stop
}

// timeoutContext reports a cancellation whose cause is a timeout as that timeout, for pgx's errors.
type timeoutContext struct{ context.Context }

func (c timeoutContext) Err() error {
	if errors.Is(context.Cause(c.Context), context.DeadlineExceeded) {
		return context.DeadlineExceeded
	}
	return c.Context.Err()
}
