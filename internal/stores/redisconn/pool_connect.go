package redisconn

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/await"
	"github.com/interlock-go/lock/internal/storekit/dialer"
	"github.com/interlock-go/lock/internal/storekit/errclass"
)

// connectTimeout bounds the look-up, dial and login of a connection.
const connectTimeout = 30 * time.Second

var errConnectTimeout = fmt.Errorf("connect timed out after %v", connectTimeout)

// connect is the Connect of the connpool.Pool.
func (p *Pool) connect(ctx context.Context, replaces bool) (*conn, error) {
	p.startRefresh()
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	if p.probed.Load() != nil { // if it hangs, the connpool.Pool begins another
		ctx = withPatience(ctx)
	}
	began := time.Now()
	c, err := await.Call(ctx, func() (*conn, error) { // a callback may never return
		return p.connectTo(ctx, p.options.Addr, replaces)
	}, (*conn).close)
	switch {
	case err == nil:
		p.slow.Store(time.Since(began) > slowConnect)
		if p.isWorthProbing(c.raw) {
			p.probed.Store(c)
		} else {
			p.probed.Store(nil)
		}
		return c, nil
	case ctx.Err() != nil:
		return nil, errConnectTimeout
	}
	return nil, p.doubt(p.askSeeds(ctx, Redact(err)))
}

// connectTo tries the addresses of server until one can serve.
func (p *Pool) connectTo(ctx context.Context, server string, replaces bool) (*conn, error) {
	o := p.options
	o.Addr = server
	var attempts []errclass.Attempt
	for {
		raw, err := dialWithHooks(ctx, &o, p.hooks())
		if failed, ok := errors.AsType[*tlsError](err); ok && !fromSentinels(err) {
			raw = failed.raw
		} else if err != nil {
			return nil, loginError(append(attempts, errclass.Attempt{Err: err}))
		}
		addrs := p.addrsOf(raw)
		if err == nil {
			var c *conn
			checks := loginChecks{eviction: p.refuseEviction, serves: replaces || len(addrs) > 1, rights: replaces, master: p.seeds == nil}
			if c, err = login(ctx, raw, o, checks); err == nil {
				return c, nil
			}
		}
		if len(addrs) < 2 {
			return nil, loginError(append(attempts, errclass.Attempt{Err: err}))
		}
		dialer.Avoid(raw)
		reached := raw.RemoteAddr().String()
		attempts = append(attempts, errclass.Attempt{Err: err, Addr: reached, Standby: errors.Is(err, ErrReplica)})
		// One more than there are addresses, since a user's dial function chooses the first by itself.
		exhausted := len(attempts) > len(addrs)
		untried := slices.DeleteFunc(addrs, func(addr string) bool {
			otherIPVersion := errclass.IsUnusedIPVersion(addr, []string{reached})
			return exhausted && otherIPVersion || slices.ContainsFunc(attempts, func(a errclass.Attempt) bool { return a.Addr == addr })
		})
		switch {
		case len(untried) == 0:
			return nil, loginError(attempts)
		case exhausted && errors.Is(err, ErrReplica):
			return nil, fmt.Errorf("%w: %s is unreachable, and %s answers: %w", driver.ErrUnavailable, untried[0], reached, ErrReplica)
		case exhausted:
			return nil, fmt.Errorf("%w: %s is unreachable, and %s answers: %v", driver.ErrUnavailable, untried[0], reached, Redact(err))
		}
	}
}

// loginError returns one error for attempts whose errors have no class yet.
func loginError(attempts []errclass.Attempt) error {
	if len(attempts) == 1 {
		return attempts[0].Err
	}
	for i := range attempts {
		attempts[i].Err = Explain(attempts[i].Err)
	}
	return errclass.Login(attempts...)
}

// addrsOf returns all addresses of the name that raw was dialed by, if a Dialer chooses among them.
// It notes that Dialer for doubt.
func (p *Pool) addrsOf(raw net.Conn) []string {
	d, name := p.originOf(raw)
	if d == nil {
		return nil
	}
	p.origin.Store(d)
	return d.Addrs(name)
}

// originOf is [dialer.Origin], also for a connection that a user's dial function has made by name.
func (p *Pool) originOf(raw net.Conn) (*dialer.Dialer, string) {
	d, name := dialer.Origin(raw)
	if d == nil && p.dialer.direct.Load() {
		return p.dialer.Dialer, p.options.Addr
	}
	return d, name
}

// doubt applies errclass.Doubt to a client's error, which otherwise stays as it is.
func (p *Pool) doubt(err error) error {
	if err == nil || errors.Is(err, goredis.Nil) {
		return err
	}
	if refusal := Explain(err); !errors.Is(refusal, driver.ErrUnavailable) {
		if doubted := errclass.Doubt(p.origin.Load(), refusal); errors.Is(doubted, driver.ErrUnavailable) {
			return doubted
		}
	}
	return err
}
