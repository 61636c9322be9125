package redisconn

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/storekit/dialer"
)

const (
	// maxAge is how often a Pool replaces its connections, to follow a host name that moves, or
	// a load balancer that has changed its server.
	maxAge = dialer.LookupInterval
	// frozenAfter is how long the process must have stood still for its connections to be dropped:
	// firewalls may have forgotten them.
	frozenAfter = time.Minute
	// suspectAfter is how long a connection that breaks must have been without a reply for the
	// others to be replaced too. It is also the least time between two such replacements.
	suspectAfter = 500 * time.Millisecond
	// slowConnect is the time to connect above which an unused Pool keeps one connection for
	// good: the next call might time out before it had another.
	slowConnect = time.Second
	// connectTimeout bounds the look-up, dial and login of a connection.
	connectTimeout = 30 * time.Second
	// After maxFailures failed attempts to connect in a row, requests fail at once for
	// redialDelay after each further one.
	maxFailures = 8
	redialDelay = 100 * time.Millisecond
)

// Pool is a bounded set of connections to the server of a client, apart from the client's own.
// It differs from go-redis' pool in three ways. A request returns when its ctx is canceled.
// Connections are made in the background, so a slow look-up or callback blocks no caller past its
// deadline. And old connections are closed only once a new one works.
type Pool struct {
	theirs  *goredis.Client
	router  *goredis.Client // see Client
	options goredis.Options // of each conn
	dialer  *userDialer
	hooks   func() []goredis.Hook
	life    context.Context // ends with Close
	cancel  context.CancelFunc

	refuseEviction      bool
	size, maxIdle       int
	maxAge, maxIdleTime time.Duration
	active              chan struct{} // semaphore for all requests
	ordinary            chan struct{} // semaphore for all but renewals, smaller by one

	mu         sync.Mutex
	idle       []*conn
	busy       int
	connecting int
	changed    chan struct{} // closed when one of the three above changes; nil if nobody waits
	serial     uint64        // of the latest attempt to connect
	oldest     uint64        // connections with a lower serial are not used again
	used       time.Time     // of the last request
	replacing  bool          // an attempt to replace all connections is under way
	slow       bool          // the last connection took longer than slowConnect
	err        error         // of the last attempt to connect
	attempted  time.Time     // when that attempt ended
	failures   int           // how many have failed in a row
	timer      *time.Timer   // calls refresh; nil while the Pool is unused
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
	o, hooks := Lean(theirs.Options()), hookLoader(theirs)
	if hooks == nil || o.Addr == FailoverAddr || o.ReadTimeout < 0 || o.WriteTimeout < 0 || o.StreamingCredentialsProvider != nil {
		return nil
	}
	p := &Pool{theirs: theirs, hooks: hooks, refuseEviction: refuseEviction, size: capped(max(o.PoolSize, 1), o.MaxActiveConns)}
	p.maxIdle, p.maxIdleTime = capped(p.size, o.MaxIdleConns), capped(math.MaxInt64, o.ConnMaxIdleTime)
	p.maxAge = max(min(capped(maxAge, o.ConnMaxLifetime), p.maxIdleTime), redialDelay)
	p.active, p.ordinary = make(chan struct{}, p.size), make(chan struct{}, max(p.size-1, 1))
	o.PoolSize, o.MinIdleConns, o.MaxIdleConns, o.MaxActiveConns = 1, 0, 0, 0
	p.dialer = newUserDialer(theirs.Options())
	o.ConnMaxIdleTime, o.ConnMaxLifetime, o.Dialer = -1, 0, p.dialer.dial
	p.options, p.router = o, goredis.NewClient(&o)
	p.router.AddHook(routeHook{p})
	p.life, p.cancel = context.WithCancel(context.Background())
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

// Refusal returns an error if the last new connection found that the server evicts keys. Older
// connections stay in use, for the locks that are held.
func (p *Pool) Refusal() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if errors.Is(p.err, driver.ErrUnsupported) && p.busy+len(p.idle) > 0 {
		return p.err
	}
	return nil
}

// Send is like the function Send.
func (p *Pool) Send(ctx context.Context, requests ...*Request) { p.send(ctx, false, requests) }

// Renew is Send for renewals. They pass other requests that wait for a connection, and the last
// connection is reserved for them.
func (p *Pool) Renew(ctx context.Context, requests ...*Request) { p.send(ctx, true, requests) }

func (p *Pool) send(ctx context.Context, renewal bool, requests []*Request) {
	err := p.do(ctx, renewal, func(ctx context.Context, c *conn) error {
		send(ctx, c.client, sendMode{pipelined: len(requests) > 1, hookless: c.hooks == 0}, requests)
		c.refused = cannotServe(requests[0].Err())
		return nil
	})
	if err != nil {
		for _, r := range requests {
			r.SetErr(err)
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
	if err := enter(ctx, p.active); err != nil {
		return err
	}
	defer func() { <-p.active }()
	c, err := p.get(ctx)
	for tries := p.size + 1; err == nil && tries > 0 && (c.stale || !c.isOpen()); tries-- {
		c.close()
		c.used = time.Now() // it has cost no request
		p.put(c)
		c, err = p.get(ctx)
	}
	if err != nil {
		return &connectError{err}
	}
	defer p.put(c)
	for hooks := p.hooks(); c.hooks < len(hooks); c.hooks++ {
		c.client.AddHook(commandHook{hooks[c.hooks]})
	}
	if c.socket.ctx = ctx; c.hooks == 0 {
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

// get returns the first connection that is idle. If there is none it connects, and
// if that fails, it still waits for the connections that are in use.
func (p *Pool) get(ctx context.Context) (*conn, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	own := &attempt{}
	for p.life.Err() == nil {
		if n := len(p.idle); n > 0 {
			c := p.idle[n-1]
			c.stale = time.Since(p.attempted) > frozenAfter // else refresh would have run
			p.idle = slices.Delete(p.idle, n-1, n)
			p.busy++
			return c, nil
		}
		switch {
		case own.pending:
		case own.err != nil:
			if p.busy == 0 {
				return nil, own.err
			}
		case p.failures >= maxFailures && !timedOut(p.err) && time.Since(p.attempted) < redialDelay:
			if p.busy == 0 {
				return nil, p.err
			}
		case p.busy+p.connecting < p.size:
			own = p.startConnect(false)
		}
		if p.changed == nil {
			p.changed = make(chan struct{})
		}
		changed, done := p.changed, ctx.Done()
		p.mu.Unlock()
		select {
		case <-changed:
		case <-done:
		}
		p.mu.Lock()
		if ctx.Err() != nil {
			return nil, fmt.Errorf("no connection to %s: %w", p.options.Addr, cmp.Or(p.err, ctx.Err()))
		}
	}
	return nil, goredis.ErrClosed
}

// put takes c back. If c timed out or its server cannot serve, the other connections are
// replaced, since each of them might cost a renewal too.
func (p *Pool) put(c *conn) {
	now := time.Now()
	suspect := c.refused || c.socket.closed.Load() && now.Sub(c.used) > suspectAfter
	if c.refused {
		dialer.Avoid(c.socket.Conn)
	}
	c.used, c.refused = now, false
	p.mu.Lock()
	if suspect && now.Sub(p.attempted) > suspectAfter && p.life.Err() == nil {
		p.replace()
	}
	p.busy--
	p.used = c.used
	p.idle = append(p.idle, c)
	p.pruneAndUnlock()
}

// pruneAndUnlock closes the idle connections that are broken, replaced or over the limits, and
// wakes the callers of get.
func (p *Pool) pruneAndUnlock() {
	var unwanted []*conn
	room := p.size - p.busy
	if p.changed != nil {
		close(p.changed)
		p.changed = nil
	} else {
		room = min(room, p.maxIdle)
	}
	room = max(room, 1) // a replacement may arrive while all others are in use
	p.idle = slices.DeleteFunc(p.idle, func(c *conn) bool {
		if room == 0 || c.serial < p.oldest || c.socket.closed.Load() {
			unwanted = append(unwanted, c)
			return true
		}
		room--
		return false
	})
	p.mu.Unlock()
	for _, c := range unwanted {
		c.close()
	}
}

// attempt is the outcome of startConnect, guarded by Pool.mu.
type attempt struct {
	pending bool
	err     error
}

// replace supersedes all connections, once a new one works. p.mu is held.
func (p *Pool) replace() {
	if !p.replacing {
		p.replacing = true
		p.startConnect(true)
	}
}

// startConnect adds a connection in the background. With replace, it supersedes all older ones.
// p.mu is held.
func (p *Pool) startConnect(replace bool) *attempt {
	p.serial++
	a, serial, began := &attempt{pending: true}, p.serial, time.Now()
	if !replace {
		p.connecting++
		p.used = began
	}
	if p.timer == nil {
		p.timer = time.AfterFunc(p.maxAge, p.refresh)
	}
	finish := func(c *conn, err error) {
		p.mu.Lock()
		if replace {
			p.replacing = false
		} else {
			p.connecting--
		}
		a.pending, a.err, p.err, p.attempted = false, err, err, time.Now()
		p.failures++
		if err == nil {
			c.serial, p.slow, p.failures = serial, time.Since(began) > slowConnect, 0
			p.idle = append(p.idle, c)
			if replace {
				p.oldest = max(p.oldest, serial)
			}
		}
		if replace && p.timer != nil && p.life.Err() == nil {
			p.timer.Reset(p.maxAge)
		}
		p.pruneAndUnlock()
	}
	go func() {
		ctx, cancel := context.WithTimeout(p.life, connectTimeout)
		defer cancel()
		stop := context.AfterFunc(ctx, func() { finish(nil, errConnectTimeout) }) // a callback may never return
		c, err := connect(ctx, p.options, p.hooks(), p.refuseEviction)
		if err == nil && replace {
			if err = c.checkMaster(ctx); err != nil {
				dialer.Avoid(c.socket.Conn)
				c.close()
			}
		}
		if stop() {
			finish(c, err)
		} else if err == nil {
			c.close()
		}
	}()
	return a
}

var errConnectTimeout = fmt.Errorf("connect timed out after %v", connectTimeout)

// refresh replaces all connections by a new one, or closes them if the Pool is unused.
func (p *Pool) refresh() {
	p.mu.Lock()
	if p.life.Err() == nil && (p.slow || p.busy+p.connecting > 0 || time.Since(p.used) < p.maxIdleTime) {
		p.replace()
	} else {
		p.oldest, p.timer = p.serial+1, nil
	}
	p.pruneAndUnlock()
}

// Close closes the idle connections now, and the others when their requests end.
func (p *Pool) Close() error {
	p.cancel()
	p.dialer.Close()
	p.mu.Lock()
	p.oldest = p.serial + 1
	if p.timer != nil {
		p.timer.Stop()
	}
	p.pruneAndUnlock()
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
		return h.pool.do(ctx, false, func(ctx context.Context, c *conn) error { return c.client.Process(ctx, cmd) })
	}
}

func (h routeHook) ProcessPipelineHook(goredis.ProcessPipelineHook) goredis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []goredis.Cmder) error {
		return h.pool.do(ctx, false, func(ctx context.Context, c *conn) error {
			_, err := c.client.Pipelined(ctx, func(p goredis.Pipeliner) error { return p.BatchProcess(ctx, cmds...) })
			return err
		})
	}
}
