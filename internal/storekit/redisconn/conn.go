package redisconn

import (
	"cmp"
	"context"
	"errors"
	"net"
	"os"
	"slices"
	"sync/atomic"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"

	"github.com/interlock-go/lock/internal/storekit/dialer"
)

// ctxPoll is how often a request that waits for its reply checks whether ctx has ended.
const ctxPoll = 25 * time.Millisecond

// conn is one connection of a Pool, with a go-redis client that speaks the protocol on it and
// never dials.
type conn struct {
	client  *goredis.Client
	socket  *ctxConn
	hooks   int       // how many of the user's hooks client has
	serial  uint64    // order in which the Pool began to connect
	used    time.Time // of the last reply
	stale   bool      // the process was frozen
	refused bool      // the server could not serve the last request
}

// connect dials and logs in, with the user's hooks and callbacks, which may ignore ctx.
func connect(ctx context.Context, o goredis.Options, hooks []goredis.Hook, refuseEviction bool) (*conn, error) {
	raw, err := dialWithHooks(ctx, &o, hooks)
	if err != nil {
		return nil, err
	}
	c := &conn{socket: &ctxConn{Conn: raw, ctx: ctx}}
	defer context.AfterFunc(ctx, func() { _ = c.socket.Close() })()
	o.Dialer = func(context.Context, string, string) (net.Conn, error) { return c.socket, nil }
	onConnect, ready := o.OnConnect, false
	o.OnConnect = func(ctx context.Context, cn *goredis.Conn) (err error) {
		if onConnect != nil {
			err = onConnect(ctx, cn)
		}
		ready = err == nil
		return err
	}
	c.client = goredis.NewClient(&o)
	// go-redis logs in before its first command, whose own error reply does not matter.
	if refuseEviction {
		var info string
		info, err = c.client.Info(ctx, "memory").Result()
		if refusal := CheckEviction(info); refusal != nil {
			ready, err = false, refusal
		}
	} else {
		err = c.client.Ping(ctx).Err()
	}
	if !ready || c.socket.closed.Load() {
		dialer.Avoid(raw)
		c.close()
		return nil, cmp.Or(err, net.ErrClosed)
	}
	c.used = time.Now()
	return c, nil
}

// checkMaster returns an error if the server cannot take over from a working connection: it is a
// replica, is still loading, or wants a password.
func (c *conn) checkMaster(ctx context.Context) error {
	if _, role := Hello(ctx, c.client); role == "replica" {
		return errors.New("the server is a replica")
	}
	if err := c.client.Eval(ctx, "return 1", nil).Err(); !Answered(err) || turnedAway(err) {
		return err
	}
	return nil
}

// Probe returns nil if a new connection with these options reaches a master that can serve.
func Probe(ctx context.Context, o *goredis.Options) error {
	c, err := connect(ctx, Lean(o), nil, false)
	if err != nil {
		return err
	}
	defer c.close()
	return c.checkMaster(ctx)
}

func dialWithHooks(ctx context.Context, o *goredis.Options, hooks []goredis.Hook) (net.Conn, error) {
	dial := goredis.DialHook(o.Dialer)
	for _, hook := range slices.Backward(hooks) {
		if wrapped := hook.DialHook(dial); wrapped != nil {
			dial = wrapped
		}
	}
	if o.DialTimeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, o.DialTimeout)
		defer cancel()
	}
	return checked(dial(ctx, o.Network, o.Addr))
}

// commandHook is a user's hook without its DialHook, which has run already.
type commandHook struct{ goredis.Hook }

func (commandHook) DialHook(next goredis.DialHook) goredis.DialHook { return next }

// isOpen reports whether an idle connection can take a request: the server or a proxy may have
// closed it. A connection that was just used skips the system call.
func (c *conn) isOpen() bool {
	idle, raw := time.Since(c.used), c.socket.Conn
	if idle < time.Millisecond {
		return true
	}
	if readable, ok := peek(raw); ok {
		return !readable
	}
	if idle < time.Second {
		return true
	}
	if raw.SetReadDeadline(time.Now().Add(time.Millisecond)) != nil {
		return false
	}
	_, err := raw.Read(make([]byte, 1))
	return timedOut(err)
}

func (c *conn) close() {
	_ = c.client.Close()
	_ = c.socket.Close()
}

// ctxConn is a connection whose Read returns when the ctx of the current request ends.
type ctxConn struct {
	net.Conn
	ctx      context.Context
	deadline time.Time   // the read deadline that go-redis has set
	closed   atomic.Bool // go-redis closes it after a network error and after READONLY
}

func (c *ctxConn) Read(p []byte) (int, error) {
	for {
		next := time.Now().Add(ctxPoll)
		last := !c.deadline.IsZero() && c.deadline.Before(next)
		if last {
			next = c.deadline
		}
		if err := c.Conn.SetReadDeadline(next); err != nil {
			return 0, err
		}
		n, err := c.Conn.Read(p)
		if n > 0 || last || !errors.Is(err, os.ErrDeadlineExceeded) || c.ctx.Err() != nil {
			return n, err
		}
	}
}

func (c *ctxConn) SetReadDeadline(t time.Time) error { c.deadline = t; return nil }

func (c *ctxConn) SetDeadline(t time.Time) error {
	c.deadline = t
	return c.SetWriteDeadline(t)
}

func (c *ctxConn) Close() error {
	if c.closed.Swap(true) {
		return nil
	}
	return c.Conn.Close()
}

// Lean returns the options for a client of our own to the server of a user's client. It sends
// each request once, obeys deadlines, and has one pool. It does without what the server may
// push: the user's client keeps that.
func Lean(theirs *goredis.Options) goredis.Options {
	o := *theirs
	o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
		return checked(theirs.Dialer(ctx, network, addr))
	}
	o.MaxRetries, o.DialerRetries, o.ContextTimeoutEnabled = -1, 1, true
	o.Protocol, o.DisableIdentity, o.PipelinePoolSize = 2, true, -1
	o.MaintNotificationsConfig = &maintnotifications.Config{Mode: maintnotifications.ModeDisabled}
	o.ClientSideCache, o.ClientSideCacheConfig = nil, nil
	return o
}
