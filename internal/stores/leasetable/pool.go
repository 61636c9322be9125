package leasetable

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/interlock-go/lock/internal/storekit/connpool"
	"github.com/interlock-go/lock/internal/storekit/dialer"
	"github.com/interlock-go/lock/internal/stores/lease"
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
	// maxPingTimeout is how far pingTimeout grows for a server that has answered the last ping late.
	maxPingTimeout = 3 * time.Second

	// connectWait limits how long a statement waits for a new connection before it accepts an
	// outdated one.
	connectWait = time.Second
	// connectPause is the pause after a failed attempt to connect, while another connection is open.
	connectPause = time.Second

	closeWait = 250 * time.Millisecond // for connections to end cleanly
)

// pool has the connections of a store. Its own follow the rules of package connpool. For those of
// the application's pool, see pool_borrow.go.
type pool struct {
	Source
	life   context.Context
	cancel context.CancelFunc
	// check says whether a new connection can serve. It is set once the store is open.
	check atomic.Pointer[func(context.Context, Conn) error]

	slots chan struct{}             // has an element for each connection, from Connect to Release
	broke atomic.Pointer[time.Time] // when a statement last left its connection broken

	logins   logins
	lastPing atomic.Int64 // how long the last answer to a ping, or to the check of a new connection, took

	own      *connpool.Pool[*member] // nil if borrower is not
	borrower *borrower
}

// member is a connection of a pool.
type member struct {
	Conn
	opened, used time.Time
	interrupted  atomic.Bool // the pool has ended its statement, which says nothing about the server
}

func newPool(source Source) *pool {
	p := &pool{Source: source, slots: make(chan struct{}, source.Size)}
	p.life, p.cancel = context.WithCancel(context.Background())
	if p.shared != nil {
		p.borrower = &borrower{pool: p, reserve: make(chan *member, 1), renewals: make(chan *member)}
		return p
	}
	p.own = connpool.New(connpool.Config[*member]{
		Connect: p.connectOwn,
		Close:   func(m *member) { go p.release(m, true) },
		Outdated: func(m *member) bool {
			return time.Since(m.opened) > maxAge || m.isUnused() || m.hasMoved()
		},
		Size: p.Size, MaxIdle: p.Size, Patience: connectWait, Pause: connectPause,
	})
	go p.shrink()
	return p
}

func (m *member) isUnused() bool { return time.Since(m.used) > maxIdle }

func (m *member) hasMoved() bool { return dialer.Moved(m.Socket()) }

// shrink closes the unused connections, except for one.
func (p *pool) shrink() {
	for ticks := time.Tick(maxIdle / 5); ; {
		select {
		case <-ticks:
			p.own.CloseIdle(1, (*member).isUnused)
		case <-p.life.Done():
			return
		}
	}
}

// newMember returns a connection, which must be passed to release.
func (p *pool) newMember(ctx context.Context) (*member, error) {
	select {
	case p.slots <- struct{}{}:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	conn, err := p.logins.connect(ctx, &p.Source)
	if err != nil {
		<-p.slots
		return nil, err
	}
	return &member{Conn: conn, opened: time.Now(), used: time.Now()}, nil
}

func (p *pool) release(m *member, discard bool) {
	m.Release(discard)
	<-p.slots
}

func (p *pool) connectOwn(ctx context.Context, _ bool) (*member, error) {
	m, err := p.newMember(ctx)
	if err != nil {
		return nil, err
	}
	if check := p.check.Load(); check != nil {
		ctx, cancel := context.WithTimeout(ctx, dialer.CallbackTimeout)
		defer cancel()
		began := time.Now()
		if err := (*check)(ctx, m.Conn); err != nil {
			dialer.Avoid(m.Socket())
			p.release(m, true)
			return nil, err
		}
		p.lastPing.Store(int64(time.Since(began)))
	}
	m.Conn, m.used = graceConn{m.Conn, p, m}, time.Now()
	return m, nil
}

// get returns a connection, which must be passed to put, putFailed or drop.
func (p *pool) get(ctx context.Context) (*member, error) {
	if p.borrower != nil {
		return p.borrower.get(ctx)
	}
	for ctx.Err() == nil {
		m, err := p.own.Get(ctx, lease.IsRenewal(ctx))
		switch {
		case err != nil:
			return nil, err
		case m.Broken():
			p.drop(m)
		case !p.needsPing(m) || p.ping(m):
			return m, nil
		}
	}
	return nil, ctx.Err()
}

// answerTimeout is pingTimeout, or longer while the server is slow.
func (p *pool) answerTimeout() time.Duration {
	return min(max(pingTimeout, 2*time.Duration(p.lastPing.Load())), maxPingTimeout)
}

// ping reports whether a connection answers in time. If not, it disposes of it.
func (p *pool) ping(m *member) bool {
	ctx, cancel := context.WithTimeout(context.Background(), p.answerTimeout())
	defer cancel()
	answered := make(chan bool)
	go func() {
		began := time.Now()
		ok := m.Ping(ctx) == nil
		m.used = time.Now()
		if ok {
			p.lastPing.Store(int64(m.used.Sub(began)))
		} else {
			p.drop(m)
		}
		select {
		case answered <- ok:
		case <-ctx.Done():
			if ok {
				p.put(m)
			}
		}
	}()
	select {
	case ok := <-answered:
		return ok
	case <-ctx.Done():
		return false
	}
}

func (p *pool) needsPing(m *member) bool { return time.Since(m.used) > pingAfter || p.justBroke() }

func (p *pool) justBroke() bool {
	broke := p.broke.Load()
	return broke != nil && time.Since(*broke) <= pingAfter
}

// put takes back a connection that works.
func (p *pool) put(m *member) {
	if p.borrower != nil {
		p.borrower.put(m)
		return
	}
	if !m.hasMoved() { // it may be from before the move was certain, and has then replaced none
		p.own.CloseIdle(0, (*member).hasMoved)
	}
	p.own.Put(m)
}

// putFailed takes back a connection whose server may be unable to serve.
func (p *pool) putFailed(m *member) {
	switch {
	case m.interrupted.Load():
		p.drop(m)
	case m.Broken():
		p.broke.Store(new(time.Now()))
		p.drop(m)
	case p.borrower != nil:
		p.borrower.distrust(m)
	default:
		p.distrust(m)
		m.used = time.Time{}
		p.own.Put(m)
	}
}

// drop closes a connection that is of no use. The idle ones probably are not either.
func (p *pool) drop(m *member) {
	if p.borrower != nil {
		p.borrower.giveBack(m, true)
		return
	}
	if !m.interrupted.Load() {
		p.broke.Store(new(time.Now()))
		p.distrust(m)
	}
	p.own.Drop(m)
}

// distrust makes the next statement prefer a new connection, to another address.
func (p *pool) distrust(m *member) {
	dialer.Avoid(m.Socket())
	p.own.Distrust(m)
}

// close releases the idle connections. The others follow when their statements end.
func (p *pool) close() {
	p.cancel()
	if p.borrower != nil {
		p.borrower.close()
	} else {
		p.own.Close()
	}
	p.Close()
	for end := time.Now().Add(closeWait); len(p.slots) > 0 && time.Now().Before(end); {
		time.Sleep(time.Millisecond)
	}
}
