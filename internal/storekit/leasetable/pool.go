package leasetable

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/interlock-go/lock/internal/storekit/dialer"
)

const (
	// After maxAge, or maxIdle without use, a connection is outdated: a proxy or a list of hosts
	// may lead to another server by now. maxIdle is longer than the default interval of renewals.
	maxAge  = time.Minute
	maxIdle = 15 * time.Second

	// pingAfter is the idle time after which a connection is checked before use. For that long
	// after one has broken, all are: the same fault may have hit them.
	pingAfter   = time.Second
	pingTimeout = time.Second

	// connectWait and borrowWait limit how long a statement waits for a new connection before it
	// also accepts the reserve.
	connectWait = time.Second
	borrowWait  = 50 * time.Millisecond
	// connectPause is the pause after a failed attempt to connect, while another connection is open.
	connectPause = time.Second

	closeWait = 250 * time.Millisecond // for connections to end cleanly
)

// pool has the connections of a store. It prefers a new connection to one that is outdated or
// has failed, but keeps one of those in reserve until another works. So held locks outlive a
// time in which the server takes no new connections.
//
// A borrowed connection is always outdated. So the application's pool applies its checks and
// lifetimes, and the reserve serves when that pool is full.
type pool struct {
	Source
	life   context.Context
	cancel context.CancelFunc
	// check says whether a new connection can serve. It is set once the store is open.
	check atomic.Pointer[func(context.Context, Conn) error]

	slots   chan struct{}             // has an element for each connection, from Connect to Release
	open    atomic.Int64              // connections that are idle or in use
	failed  atomic.Pointer[time.Time] // the last attempt to connect, if it failed
	broke   atomic.Pointer[time.Time] // when a statement last left its connection broken
	pending atomic.Pointer[time.Time] // since when attempts to connect have had no outcome

	mu      sync.Mutex // for sending on idle and reserve
	idle    chan *member
	reserve chan *member
}

// member is a connection of a pool.
type member struct {
	Conn
	opened, used time.Time
}

func newPool(source Source) *pool {
	p := &pool{Source: source, slots: make(chan struct{}, source.Size), reserve: make(chan *member, 1)}
	p.life, p.cancel = context.WithCancel(context.Background())
	if p.shared == nil {
		p.idle = make(chan *member, source.Size)
		go p.shrink()
	}
	return p
}

// shrink closes the outdated connections, except for the reserve.
func (p *pool) shrink() {
	for ticks := time.Tick(maxIdle); ; {
		select {
		case <-ticks:
			p.eachIdle(p.put)
		case <-p.life.Done():
			return
		}
	}
}

func (p *pool) eachIdle(f func(*member)) {
	var idle []*member // f may put them back
	for m := take(p.idle); m != nil; m = take(p.idle) {
		idle = append(idle, m)
	}
	for _, m := range idle {
		f(m)
	}
}

func take(from chan *member) *member {
	select {
	case m := <-from:
		return m
	default:
		return nil
	}
}

func (p *pool) isOutdated(m *member) bool {
	return p.shared != nil || time.Since(m.opened) > maxAge || time.Since(m.used) > maxIdle || dialer.Moved(m.Socket())
}

// get returns a connection, which must be passed to put, putFailed or drop.
func (p *pool) get(ctx context.Context) (*member, error) {
	for m := take(p.idle); m != nil; m = take(p.idle) {
		if p.isReady(ctx, m) {
			return m, nil
		}
	}
	for p.shared != nil && p.justBroke() && p.shared.Stats().Idle > 0 { // drivers trust those that were used recently
		if m, err := p.await(ctx); err != nil || p.isAlive(ctx, m) {
			return m, err
		}
	}
	return p.await(ctx)
}

// attempt is the outcome of an attempt to connect.
type attempt struct {
	member *member
	err    error
}

// await returns a new connection or one that becomes idle. If that fails or takes long, it also
// accepts the reserve.
func (p *pool) await(ctx context.Context) (*member, error) {
	waiting, leave := context.WithCancel(ctx)
	defer leave()
	connectCtx, pause, patience := p.plan(ctx, waiting)
	mayConnect, impatient := time.After(pause), time.After(patience)
	attempts := make(chan attempt)
	var slots chan struct{}
	var reserve chan *member
	var err error
	for err == nil || p.open.Load() > 0 {
		select {
		case <-mayConnect:
			slots = p.slots
		case slots <- struct{}{}:
			slots = nil
			go p.connect(connectCtx, attempts, waiting.Done())
		case a := <-attempts:
			if a.err == nil {
				return a.member, nil
			}
			err, reserve, mayConnect, impatient = a.err, p.reserve, time.After(connectPause), nil
		case m := <-p.idle:
			if p.isReady(ctx, m) {
				return m, nil
			}
		case <-impatient:
			reserve = p.reserve
		case m := <-reserve:
			if p.isAlive(ctx, m) {
				return m, nil
			}
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	return nil, err
}

// plan returns the context of a statement's attempt to connect, the pause before it, and the time
// until the statement accepts the reserve.
func (p *pool) plan(ctx, waiting context.Context) (_ context.Context, pause, patience time.Duration) {
	// The attempt outlives its statement and serves a later one. Otherwise a server whose login
	// takes longer than a request could never be reached.
	connectCtx, patience := p.life, connectWait
	if p.shared != nil {
		connectCtx, patience = ctx, borrowWait
		if stats := p.shared.Stats(); stats.MaxOpenConnections > 0 && stats.InUse >= stats.MaxOpenConnections {
			connectCtx, patience = waiting, 0 // it must not stay in the application's queue
		}
	}
	if deadline, ok := ctx.Deadline(); ok {
		patience = min(patience, time.Until(deadline)/4)
	}
	if failed := p.failed.Load(); failed != nil && p.open.Load() > 0 {
		pause = connectPause - time.Since(*failed)
	}
	if pause > 0 {
		patience = 0
	} else if pending := p.pending.Load(); pending != nil {
		patience -= time.Since(*pending)
	}
	return connectCtx, pause, patience
}

// connect fills a slot, and sends the outcome unless the caller has left.
func (p *pool) connect(ctx context.Context, outcome chan<- attempt, left <-chan struct{}) {
	p.pending.CompareAndSwap(nil, new(time.Now()))
	m, err := p.newMember(ctx)
	p.pending.Store(nil)
	if err == nil {
		p.failed.Store(nil)
	} else if ctx.Err() == nil {
		p.failed.Store(new(time.Now()))
	}
	select {
	case outcome <- attempt{m, err}:
	case <-left:
		if err == nil {
			p.put(m)
		}
	}
}

func (p *pool) newMember(ctx context.Context) (*member, error) {
	conn, err := p.Connect(ctx)
	if err != nil {
		<-p.slots
		return nil, err
	}
	if check := p.check.Load(); check != nil && p.shared == nil {
		ctx, cancel := context.WithTimeout(ctx, dialer.CallbackTimeout)
		defer cancel()
		if err := (*check)(ctx, conn); err != nil {
			dialer.Avoid(conn.Socket())
			conn.Release(true)
			<-p.slots
			return nil, err
		}
	}
	p.open.Add(1)
	if p.shared == nil {
		conn = graceConn{conn, p}
	}
	return &member{Conn: conn, opened: time.Now(), used: time.Now()}, nil
}

// isReady reports whether an idle connection should be used. If not, it disposes of it.
func (p *pool) isReady(ctx context.Context, m *member) bool {
	if p.isOutdated(m) {
		p.put(m)
		return false
	}
	if !p.needsPing(m) {
		return p.isAlive(ctx, m)
	}
	ctx, cancel := context.WithTimeout(ctx, pingTimeout)
	defer cancel()
	return p.isAlive(ctx, m)
}

// isAlive reports whether a connection works. If not, it drops it.
func (p *pool) isAlive(ctx context.Context, m *member) bool {
	if m.Broken() || p.needsPing(m) && m.Ping(ctx) != nil {
		p.drop(m)
		return false
	}
	return true
}

func (p *pool) needsPing(m *member) bool { return time.Since(m.used) > pingAfter || p.justBroke() }

func (p *pool) justBroke() bool {
	broke := p.broke.Load()
	return broke != nil && time.Since(*broke) <= pingAfter
}

// put takes back a connection that works, which makes the reserve unnecessary. It is the next to be
// used, since the other idle ones may need a ping.
func (p *pool) put(m *member) {
	to := p.idle
	if p.isOutdated(m) {
		to = p.reserve
	}
	p.mu.Lock()
	spare := m
	if p.life.Err() == nil {
		spare = take(p.reserve)
		to <- m
		for range len(to) - 1 {
			if older := take(to); older != nil {
				to <- older
			}
		}
	}
	p.mu.Unlock()
	p.release(spare, false)
}

// putFailed takes back a connection whose server may be unable to serve.
func (p *pool) putFailed(m *member) {
	if m.Broken() {
		p.broke.Store(new(time.Now()))
		p.drop(m)
		return
	}
	dialer.Avoid(m.Socket())
	p.eachIdle(p.distrust)
	p.distrust(m)
}

// drop closes a connection that is of no use. The idle ones probably are not either.
func (p *pool) drop(m *member) {
	dialer.Avoid(m.Socket())
	p.release(m, true)
	p.eachIdle(p.distrust)
}

// distrust keeps a connection only if there is no reserve.
func (p *pool) distrust(m *member) {
	m.used = time.Time{}
	p.mu.Lock()
	if p.life.Err() == nil && len(p.reserve) == 0 {
		p.reserve <- m
		m = nil
	}
	p.mu.Unlock()
	p.release(m, true)
}

// release gives up m, which may be nil. It does not wait for a server.
func (p *pool) release(m *member, discard bool) {
	if m == nil {
		return
	}
	p.open.Add(-1)
	end := func() {
		m.Release(discard)
		<-p.slots
	}
	if p.shared != nil {
		end() // at once, or the application's pool would open another
	} else {
		go end()
	}
}

// close releases the idle connections. The others follow when their statements end.
func (p *pool) close() {
	p.mu.Lock()
	p.cancel()
	p.mu.Unlock()
	p.Close()
	p.eachIdle(p.put)
	go p.release(take(p.reserve), false)
	for end := time.Now().Add(closeWait); len(p.slots) > 0 && time.Now().Before(end); {
		time.Sleep(time.Millisecond)
	}
}
