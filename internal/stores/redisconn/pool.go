package redisconn

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"sync/atomic"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/storekit/connpool"
	"github.com/interlock-go/lock/internal/storekit/dialer"
)

const (
	// frozenAfter is how long the process must have stood still for its connections to be dropped:
	// firewalls may have forgotten them.
	frozenAfter = time.Minute
	// suspectAfter is how long a connection that breaks must have been without a reply for the
	// others to be replaced too. It is also the least time between two such replacements.
	suspectAfter = 500 * time.Millisecond
	// After maxFailures failed attempts to connect in a row, requests fail at once for
	// redialDelay after each further one.
	maxFailures = 8
	redialDelay = 100 * time.Millisecond
	// fewConnections serve a server that is not distant: one for each of driver.Traits.Calls.
	fewConnections = 4
)

// Pool is a bounded set of connections to the server of a client, apart from the client's own.
// Unlike go-redis' pool it follows the rules of package connpool, and a request returns when its ctx
// is canceled.
type Pool struct {
	theirs  *goredis.Client
	router  *goredis.Client // see Client
	options goredis.Options // of each conn
	dialer  *userDialer
	hooks   func() []goredis.Hook
	conns   *connpool.Pool[*conn]
	seeds   []string // of the Cluster, if the server is one of its nodes

	refuseEviction           bool
	size                     int
	maxAge                   time.Duration // see the constant
	maxLifetime, maxIdleTime time.Duration // from the client's options
	ordinary                 chan struct{} // semaphore for all but renewals, smaller than size by one

	origin atomic.Pointer[dialer.Dialer] // of the connections
	slow   atomic.Bool                   // the last connection took longer than slowConnect
	probed atomic.Pointer[conn]          // the last connection, if it isWorthProbing
	gaveUp atomic.Int64                  // by clock.Mono: when a Repeatable request was last given up

	replaced time.Time // when refresh, which alone uses it, last replaced the connections

	mu     sync.Mutex
	timer  *time.Timer // calls refresh; nil while the Pool is unused
	woken  time.Time   // when timer was made
	closed bool
}

// NewPool returns a Pool with the options, limits and hooks of client. With refuseEviction
// it checks the eviction policy on each new connection.
//
// It returns nil if only client itself can manage its connections: for Sentinels, a Cluster, a
// wrapper, streamed credentials, and connections without deadlines.
func NewPool(client goredis.UniversalClient, refuseEviction bool) *Pool {
	theirs, ok := client.(*goredis.Client)
	if !ok {
		return nil
	}
	o := theirs.Options()
	hooks := hookLoader(theirs)
	lacksDeadlines := o.ReadTimeout < 0 || o.WriteTimeout < 0
	if hooks == nil || o.Addr == FailoverAddr || lacksDeadlines || o.StreamingCredentialsProvider != nil {
		return nil
	}
	p := NewOwnPool(theirs, refuseEviction)
	p.hooks = hooks
	return p
}

// NewOwnPool is NewPool for a client that was made from a URL, and so has no hooks.
func NewOwnPool(client *goredis.Client, refuseEviction bool) *Pool {
	o := Lean(client.Options())
	p := &Pool{theirs: client, refuseEviction: refuseEviction, size: capped(max(o.PoolSize, 1), o.MaxActiveConns)}
	p.hooks = func() []goredis.Hook { return nil }
	p.maxIdleTime = capped(math.MaxInt64, o.ConnMaxIdleTime)
	p.maxLifetime = capped(math.MaxInt64, o.ConnMaxLifetime)
	p.maxAge = max(min(capped(maxAge, o.ConnMaxLifetime), p.maxIdleTime), redialDelay)
	p.ordinary = make(chan struct{}, max(p.size-1, 1))
	p.conns = connpool.New(connpool.Config[*conn]{
		Connect: p.connect, Close: (*conn).close, AsGood: p.isAsGood,
		Silence: func(c *conn) time.Duration { return c.silence.length() }, Silent: (*conn).suspect,
		Costly: p.isCostly, Probe: p.probe, FailsOver: o.Addr == FailoverAddr,
		Size: p.size, Few: fewConnections, Spare: 1, MaxIdle: capped(p.size, o.MaxIdleConns),
		Pause: redialDelay, MaxFailures: maxFailures,
	})
	o.PoolSize = 1
	o.MinIdleConns = 0
	o.MaxIdleConns = 0
	o.MaxActiveConns = 0
	p.dialer = newUserDialer(client.Options())
	o.ConnMaxIdleTime = -1
	o.ConnMaxLifetime = 0
	o.Dialer = p.dialer.dial
	p.router = goredis.NewClient(&o)
	p.options = o
	p.router.AddHook(routeHook{p})
	return p
}

// capped returns n, or limit if that is set and lower.
func capped[T int | time.Duration](n, limit T) T {
	if limit > 0 {
		return min(n, limit)
	}
	return n
}

// Prompt reports whether requests surely return when their ctx ends: no hook or Limiter of the
// user's runs in them.
func (p *Pool) Prompt() bool { return len(p.hooks()) == 0 && p.options.Limiter == nil }

// isCostly reports whether a new connection needs a TLS handshake.
func (p *Pool) isCostly() bool { return p.probed.Load() != nil }

// MaxCalls returns how many calls are of use at a time, up to most. With TLS the Pool is slow to
// add connections, and until then a few large batches are faster than many small ones that queue.
func (p *Pool) MaxCalls(most int) int {
	if !p.isCostly() {
		return most
	}
	return min(2*p.conns.State().Open, most)
}

// Refusal returns an error if the last new connection found that the server evicts keys. Older
// connections stay in use, for the locks that are held.
func (p *Pool) Refusal() error {
	if state := p.conns.State(); state.Open > 0 && errors.Is(state.Last.Err, driver.ErrUnsupported) {
		return state.Last.Err
	}
	return nil
}

// Send is like the function Send.
func (p *Pool) Send(ctx context.Context, requests ...*Request) { p.send(ctx, false, requests) }

// Renew is Send for renewals. They pass other requests that wait for a connection, and the last
// connection is reserved for them.
func (p *Pool) Renew(ctx context.Context, requests ...*Request) { p.send(ctx, true, requests) }

func (p *Pool) send(ctx context.Context, renewal bool, requests []*Request) {
	began := time.Now()
	stale := false
	err := p.do(ctx, renewal, func(ctx context.Context, c *conn) error {
		c.socket.repeatable = requests[0].Repeatable && p.mayGiveUp()
		send(ctx, c.client, sendMode{pipelined: len(requests) > 1, hookless: c.hooks == 0}, requests)
		c.refused = cannotServe(requests[0].Err())
		stale = p.isStale(c, began, requests[0].Err())
		return nil
	})
	for _, r := range requests {
		r.SetErr(cmp.Or(err, p.doubt(r.Err())))
		if stale && r.Err() != nil {
			r.SetErr(&staleError{r.Err()})
		}
	}
}

// connectError says that a request was not sent for lack of a connection.
type connectError struct{ error }

func (e *connectError) Unwrap() error { return e.error }

// do calls f with one connection.
func (p *Pool) do(ctx context.Context, renewal bool, f func(context.Context, *conn) error) error {
	if !renewal {
		if err := enter(ctx, p.ordinary); err != nil {
			return err
		}
		defer func() { <-p.ordinary }()
	}
	c, err := p.get(ctx, renewal)
	if err != nil {
		return &connectError{err}
	}
	defer p.put(c)
	for hooks := p.hooks(); c.hooks < len(hooks); c.hooks++ {
		c.client.AddHook(commandHook{hooks[c.hooks]})
	}
	c.socket.ctx = ctx
	c.socket.answered = false
	c.socket.repeatable = false
	if c.hooks == 0 {
		return f(context.Background(), c) // saves the allocations of ctx.Done
	}
	return f(ctx, c)
}

func enter(ctx context.Context, semaphore chan<- struct{}) error {
	select {
	case semaphore <- struct{}{}:
		return nil
	default:
	}
	select {
	case semaphore <- struct{}{}:
		return nil
	case <-ctx.Done():
		return &connectError{goredis.ErrPoolTimeout}
	}
}

// get returns a connection that is not known to be closed, which must be passed to put.
func (p *Pool) get(ctx context.Context, renewal bool) (*conn, error) {
	c, err := p.conns.Get(ctx, renewal)
	for tries := p.size + 1; err == nil && tries > 0; tries-- {
		if !p.wasFrozen(c) && c.isOpen() {
			break
		}
		p.conns.Drop(c)
		c, err = p.conns.Get(ctx, renewal)
	}
	switch {
	case errors.Is(err, connpool.ErrClosed):
		return nil, goredis.ErrClosed
	case err == nil || ctx.Err() == nil:
		return c, err
	}
	if last := p.conns.State().Last.Err; last != nil { // it may be long ago, so it decides nothing
		return nil, fmt.Errorf("no connection to %s: %v", p.options.Addr, last)
	}
	return nil, fmt.Errorf("no connection to %s: %w", p.options.Addr, err)
}

// wasFrozen reports whether the process has stood still while c was idle: otherwise refresh would
// have tried to connect.
func (p *Pool) wasFrozen(c *conn) bool {
	return p.seeds == nil && time.Since(c.used) > frozenAfter && time.Since(p.conns.State().Last.Ended) > frozenAfter
}

// put takes c back, after its late replies if there are any. If c broke or its server cannot
// serve, all connections are replaced, since each of them might cost a renewal too.
func (p *Pool) put(c *conn) {
	now := time.Now()
	late := c.socket.late
	closed := c.socket.closed.Load()
	brokeWhileIdle := closed && !late && now.Sub(c.used) > suspectAfter
	suspect := c.refused || brokeWhileIdle
	if c.refused {
		dialer.Avoid(c.raw)
	}
	c.used = now
	c.refused = false
	if suspect && now.Sub(p.conns.State().Last.Ended) > suspectAfter {
		p.conns.Replace()
	}
	switch {
	case late:
		p.conns.Abandon(c, c.interrupt)
		go func() {
			if c.resume(p.options) {
				p.conns.Put(c)
			} else {
				p.conns.Drop(c)
			}
		}()
	case closed:
		p.conns.Drop(c)
	default:
		p.conns.Put(c)
	}
}

// Close closes the idle connections now, and the others when their requests end.
func (p *Pool) Close() error {
	p.mu.Lock()
	p.closed = true
	if p.timer != nil {
		p.timer.Stop()
	}
	p.mu.Unlock()
	p.conns.Close()
	p.dialer.Close()
	return p.router.Close()
}

// Client returns a client whose commands and pipelines use the Pool. It subscribes through the
// client that NewPool was given.
func (p *Pool) Client() goredis.UniversalClient { return poolClient{p.router, p.theirs} }

type poolClient struct {
	*goredis.Client
	subscriber *goredis.Client
}

func (c poolClient) Subscribe(ctx context.Context, channels ...string) *goredis.PubSub {
	return c.subscriber.Subscribe(ctx, channels...)
}

// routeHook diverts a client's commands to a Pool.
type routeHook struct{ pool *Pool }

func (routeHook) DialHook(next goredis.DialHook) goredis.DialHook { return next }

func (h routeHook) ProcessHook(goredis.ProcessHook) goredis.ProcessHook {
	return func(ctx context.Context, cmd goredis.Cmder) error {
		return h.pool.do(ctx, false, func(ctx context.Context, c *conn) error { return h.pool.doubt(c.client.Process(ctx, cmd)) })
	}
}

func (h routeHook) ProcessPipelineHook(goredis.ProcessPipelineHook) goredis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []goredis.Cmder) error {
		return h.pool.do(ctx, false, func(ctx context.Context, c *conn) error {
			err := c.pipeline(ctx, cmds)
			for _, cmd := range cmds {
				cmd.SetErr(h.pool.doubt(cmd.Err()))
			}
			return h.pool.doubt(err)
		})
	}
}
