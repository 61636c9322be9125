package redlock

import (
	"context"
	"errors"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock/internal/storekit/redisconn"
)

// Reconnecting is left to redisconn.Pool, one for each server. Each new connection passes the
// checks in conn_handshake.go.

// maxConnAge lets connections follow a host name that moves even without a Pool.
const maxConnAge = 15 * time.Second

// client has the store's own connections to one server, so that the application cannot use
// them up.
type client struct {
	goredis.UniversalClient
	theirs *goredis.Client
	base   *goredis.Client
	pool   *redisconn.Pool // nil if only base can manage the connections
	tokens *streamedCredentials
}

// newClient returns a client with the options and hooks of theirs. It sends each request once,
// waits at least for timeout, and calls check on each new connection.
func newClient(theirs *goredis.Client, timeout time.Duration, check func(context.Context, *goredis.Conn) error) *client {
	o := redisconn.Lean(theirs.Options())
	if o.ReadTimeout >= 0 {
		o.ReadTimeout = max(o.ReadTimeout, timeout, time.Second)
	}
	tokens := &streamedCredentials{provider: o.StreamingCredentialsProvider}
	if tokens.provider != nil {
		o.StreamingCredentialsProvider, o.CredentialsProviderContext = nil, tokens.get
	}
	o.MinIdleConns = 0 // they would be dialed before the hooks are added
	o.OnConnect = func(ctx context.Context, c *goredis.Conn) error {
		if before := theirs.Options().OnConnect; before != nil {
			if err := before(ctx, c); err != nil {
				return err
			}
		}
		return check(ctx, c)
	}
	c := &client{theirs: theirs, base: withHooksOf(theirs, o), tokens: tokens}
	if c.pool = redisconn.NewPool(c.base, false); c.pool != nil {
		c.UniversalClient = c.pool.Client()
		return c
	}
	if o.ConnMaxLifetime <= 0 || o.ConnMaxLifetime > maxConnAge {
		_ = c.base.Close() // it has no connection yet
		o.ConnMaxLifetime = maxConnAge
		c.base = withHooksOf(theirs, o)
	}
	c.UniversalClient = c.base
	return c
}

// withHooksOf returns a new client with the hooks of theirs.
func withHooksOf(theirs *goredis.Client, o goredis.Options) *goredis.Client {
	client := goredis.NewClient(&o)
	hooks, _ := redisconn.Hooks(theirs)
	for _, hook := range hooks {
		client.AddHook(hook)
	}
	return client
}

func (c *client) send(ctx context.Context, r *redisconn.Request, renewal bool) {
	switch {
	case c.pool == nil:
		redisconn.Send(ctx, c.base, r)
	case renewal:
		c.pool.Renew(ctx, r)
	default:
		c.pool.Send(ctx, r)
	}
}

// Subscribe skips the check of the server, since a message grants nothing.
func (c *client) Subscribe(ctx context.Context, channels ...string) *goredis.PubSub {
	return c.theirs.Subscribe(ctx, channels...)
}

func (c *client) Close() error {
	defer c.tokens.close()
	if c.pool == nil {
		return c.base.Close()
	}
	return errors.Join(c.pool.Close(), c.base.Close())
}
