// Package pgconnect opens the connections of both Postgres stores, and knows nothing of locks.
// [Connector] serves the advisory store, and [TableSource] the table. Both follow these rules:
//
//  1. Each login has its own copy of the user's configuration, after BeforeConnect.
//  2. Its dial and lookup functions go through a [dialer.Dialer], and so follow that package's rules.
//  3. pgx sends a cancel request only where that is allowed: see errNoCancel.
//  4. Of several failed attempts, [errclass.PostgresLogin] chooses the one to report.
package pgconnect

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync/atomic"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/base/await"
	"github.com/interlock-go/lock/internal/storekit/dialer"
	"github.com/interlock-go/lock/internal/storekit/errclass"
	"github.com/interlock-go/lock/internal/storekit/urltls"
)

// callbackTimeout limits the user's connect hooks.
const callbackTimeout = dialer.CallbackTimeout

// errNoCancel is the error for a cancel request that is not allowed. PgBouncer can break down from
// one (its issue 801), and an overloaded server would cause many.
var errNoCancel = errors.New("cancel requests are disabled")

// configOf returns the configuration for one login. It gives up if the pool's BeforeConnect hangs.
func configOf(ctx context.Context, pool *pgxpool.Config) (*pgx.ConnConfig, error) {
	config := pool.ConnConfig.Copy()
	if pool.BeforeConnect == nil {
		return config, nil
	}
	ctx, cancel := context.WithTimeout(ctx, callbackTimeout)
	defer cancel()
	if err := await.Err(ctx, func() error { return pool.BeforeConnect(ctx, config) }); err != nil {
		return nil, fmt.Errorf("%w: BeforeConnect: %w", lock.ErrUnavailable, err)
	}
	return config, nil
}

// loadSystemCAs precedes each login, since BeforeConnect may turn TLS on.
func loadSystemCAs(ctx context.Context, config *pgconn.Config) {
	urltls.LoadSystemCAs(ctx, config.TLSConfig)
	for _, fallback := range config.Fallbacks {
		urltls.LoadSystemCAs(ctx, fallback.TLSConfig)
	}
}

// transport is a store's [dialer.Dialer]. BeforeConnect may give each login different dial and
// lookup functions.
type transport struct {
	dialer *dialer.Dialer
	lookup atomic.Pointer[pgconn.LookupFunc] // of the last login
}

// dialFuncKey is the key of a login's own dial function in the ctx of a dial.
type dialFuncKey struct{}

func newTransport() *transport {
	t := new(transport)
	t.dialer = dialer.New(dialer.Config{
		Lookup: func(ctx context.Context, host string) ([]string, error) { return (*t.lookup.Load())(ctx, host) },
		Dial: func(ctx context.Context, network, addr string) (net.Conn, error) {
			return ctx.Value(dialFuncKey{}).(pgconn.DialFunc)(ctx, network, addr)
		},
	})
	return t
}

// useDialer makes the dials and lookups of config go through the dialer.
func (t *transport) useDialer(config *pgconn.Config) {
	dial := config.DialFunc
	lookup := config.LookupFunc
	t.lookup.Store(&lookup)
	config.LookupFunc = t.dialer.Lookup
	config.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
		return t.dialer.Dial(context.WithValue(ctx, dialFuncKey{}, dial), network, addr)
	}
}

type loginKey struct{}

// forLogin marks the ctx of a login for splitDial.
func forLogin(ctx context.Context) context.Context { return context.WithValue(ctx, loginKey{}, true) }

// logIn calls connect, which logs in with config. It closes the socket that pgx leaves open if
// strict FIPS mode forbids the server's method.
func logIn[Conn any](ctx context.Context, config *pgconn.Config, connect func(context.Context) (Conn, error)) (_ Conn, err error) {
	var socket net.Conn
	dial := config.DialFunc
	config.DialFunc = splitDial(func(ctx context.Context, network, addr string) (_ net.Conn, err error) {
		if socket, err = dial(ctx, network, addr); err != nil {
			return nil, err
		}
		return &rejectionConn{Conn: socket}, nil
	}, dial)
	defer func() {
		if socket != nil && errclass.IsForbiddenByFIPS(err) {
			_ = socket.Close()
		}
	}()
	defer errclass.RecoverFIPS(&err, "store the user's password as scram-sha-256, or log in with a certificate")
	return connect(forLogin(ctx))
}

// splitDial separates the two uses that pgx has for one dial function: the login, and a cancel
// request at any later time.
func splitDial(login, cancel pgconn.DialFunc) pgconn.DialFunc {
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		if ctx.Value(loginKey{}) == nil {
			return cancel(ctx, network, addr)
		}
		return login(ctx, network, addr)
	}
}

// LoginConfig returns the argument of [New] for a pool's configuration.
func LoginConfig(pool *pgxpool.Config) func(context.Context) (*pgconn.Config, error) {
	return func(ctx context.Context) (*pgconn.Config, error) {
		c, err := configOf(ctx, pool)
		if err != nil {
			return nil, err
		}
		return &c.Config, nil
	}
}
