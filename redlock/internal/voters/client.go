package voters

import (
	"context"
	"errors"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock/internal/stores/redisconn"
)

// maxConnAge lets connections follow a host name that moves even without a Pool.
const maxConnAge = 15 * time.Second

// Client has the store's own connections to one server, so that the application cannot use
// them up.
type Client struct {
	goredis.UniversalClient
	Theirs *goredis.Client // the user's
	base   *goredis.Client
	pool   *redisconn.Pool // nil if only base can manage the connections
	tokens *streamedCredentials
}

// newClient returns a client with the options and hooks of theirs. It sends each request once,
// waits at least for timeout, and calls check on each new connection.
func newClient(theirs *goredis.Client, timeout time.Duration, check func(context.Context, *goredis.Conn) error) *Client {
	o := redisconn.Lean(theirs.Options())
	if o.ReadTimeout >= 0 {
		o.ReadTimeout = max(o.ReadTimeout, timeout, time.Second)
	}
	tokens := &streamedCredentials{provider: o.StreamingCredentialsProvider}
	if tokens.provider != nil {
		o.StreamingCredentialsProvider = nil
		o.CredentialsProviderContext = tokens.get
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
	c := &Client{Theirs: theirs, base: withHooksOf(theirs, o), tokens: tokens}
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

// Send sends a request. Renewals have a connection of their own.
func (c *Client) Send(ctx context.Context, r *redisconn.Request, renewal bool) {
	switch {
	case c.pool == nil:
		redisconn.Send(ctx, c.base, r)
	case renewal:
		c.pool.Renew(ctx, r)
	default:
		c.pool.Send(ctx, r)
	}
}

// PoolSize returns the most connections.
func (c *Client) PoolSize() int { return c.base.Options().PoolSize }

// Subscribe skips the check of the server, since a message grants nothing.
func (c *Client) Subscribe(ctx context.Context, channels ...string) *goredis.PubSub {
	return c.Theirs.Subscribe(ctx, channels...)
}

// Close closes the connections, but not those of Theirs.
func (c *Client) Close() error {
	defer c.tokens.close()
	if c.pool == nil {
		return c.base.Close()
	}
	return errors.Join(c.pool.Close(), c.base.Close())
}
