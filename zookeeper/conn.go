package zookeeper

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-zookeeper/zk"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/await"
	"github.com/interlock-go/lock/internal/base/backoff"
)

// client connects one session to the servers. It has one connection at a time. It changes
// to the next server when the connection breaks, or when an answer is late and another
// server can be reached before it comes. Only the servers decide that the session has
// ended.
type client struct {
	st        *store
	requested time.Duration // the requested session timeout
	minWait   time.Duration // the shortest time limit for an answer; see replyTimeout
	ctx       context.Context
	cancel    context.CancelFunc
	wanted    chan struct{} // buffered: somebody needs a connection
	done      chan struct{} // closed when cause is set
	closed    atomic.Bool   // the servers have confirmed the end of the session

	// xid numbers the requests of all connections. A server matches a committed write to its
	// request by session and number, also if the write came over an earlier connection.
	xid atomic.Int32

	mu         sync.Mutex
	changed    chan struct{} // closed, and replaced, when anything below changes
	timeout    time.Duration // of the session: as requested, then as the servers set it
	id         int64         // 0 before there is a session
	password   string
	since      driver.Instant // when the session was requested
	conn       *serverConn    // nil without a connection
	round      int            // number of the current or next round of attempts, one at each server
	backingOff bool           // between two rounds
	failed     int            // the last round in which no server answered
	lastErr    error          // of the last attempt
	cause      error          // why the session ended
}

const (
	// requestTimeout is the longest wait for an answer.
	requestTimeout = 5 * time.Second
	// minReconnectDelay is the shortest time between two connections to a server.
	minReconnectDelay = 50 * time.Millisecond
)

// newClient starts to create a session.
func (st *store) newClient(timeout, minWait time.Duration) *client {
	c := &client{
		st: st, requested: timeout, timeout: timeout, minWait: minWait, round: 1,
		wanted: make(chan struct{}, 1), done: make(chan struct{}), changed: make(chan struct{}),
	}
	c.ctx, c.cancel = context.WithCancel(st.life)
	st.bg.Go(c.reconnectLoop)
	return c
}

// replyTimeout returns the time limit for a server's answer, after a number of rounds in
// which no server answered in time. It is short enough to try another server before locks
// are lost.
func (c *client) replyTimeout(rounds int) time.Duration {
	usual := min(3*c.st.rtt.Peak(), c.requested/3)
	return min(max(c.minWait, usual)<<min(rounds, 5), requestTimeout)
}

// reconnectLoop keeps the session connected until it ends.
func (c *client) reconnectLoop() {
	defer c.finish(errClosed)
	server, _ := c.st.preferred.Load().(endpoint)
	var refusal error // the most telling error of this round
	var next net.Conn // a connection that is already open
	sure := true      // no server of this round is likely to answer the next one
	delay := backoff.Exponential{Min: 2 * minReconnectDelay, Max: time.Second}
	for failures := 0; ; {
		if next == nil {
			ctx, cancel := context.WithTimeout(c.ctx, lookupGrace)
			_ = c.st.dialer.Await(ctx, c.st.servers, lookupGrace) // the last good addresses will do
			cancel()
		}
		servers := c.st.endpoints()
		if next == nil && !slices.Contains(servers, server) {
			server = servers[0]
		}
		n := len(servers)
		limit := c.replyTimeout(failures / n)
		l, err := c.connect(server, next, limit)
		tried := server
		next, server = nil, server.nextIn(servers)
		if errors.Is(err, zk.ErrSessionExpired) || errors.Is(err, errSessionShortened) {
			c.finish(err)
		}
		if c.ctx.Err() != nil {
			if l != nil {
				l.fail(errClosed)
			}
			return
		}
		if err == nil {
			began := time.Now()
			next, server = c.serve(l, limit)
			if c.closed.Load() {
				return
			}
			refusal = nil
			useful := l.useful() || time.Since(began) > requestTimeout
			if useful {
				failures = 0
				delay.Reset()
			}
			if next != nil {
				failures++
			}
			if next != nil || useful {
				if time.Since(began) < minReconnectDelay { // otherwise it would connect thousands of times a second
					select {
					case <-time.After(minReconnectDelay):
					case <-c.ctx.Done():
					}
				}
				continue
			}
			err = errBroken
		}
		err = fmt.Errorf("%v: %w", tried, err)
		if refusal == nil || !isUnreachable(err) { // such as the IPv6 address of a server without IPv6
			refusal = err
		}
		c.set(func() { c.lastErr = refusal })
		sure = sure && !isTransient(err, failures/n)
		if failures++; failures%n == 0 {
			c.backOff(delay.Next(), sure)
			sure, refusal = true, nil
		}
	}
}

// connect makes the session's next connection, over conn if that is not nil.
func (c *client) connect(server endpoint, conn net.Conn, limit time.Duration) (*serverConn, error) {
	if conn == nil {
		var err error
		if conn, err = c.st.dial(c.ctx, server, limit); err != nil {
			return nil, err
		}
	}
	return c.handshake(conn, server, max(limit, c.replyTimeout(0)))
}

// backOff pauses after a round in which no server answered. The pause
// ends early if somebody needs a connection. If sure, waiting callers get an error.
func (c *client) backOff(delay time.Duration, sure bool) {
	c.set(func() {
		if sure {
			c.failed = c.round
		}
		c.backingOff, c.round = true, c.round+1
	})
	defer c.set(func() { c.backingOff = false })
	pause := time.NewTimer(minReconnectDelay + backoff.Jitter(minReconnectDelay))
	defer pause.Stop()
	select {
	case <-pause.C:
	case <-c.ctx.Done():
		return
	}
	pause.Reset(delay)
	select {
	case <-pause.C:
	case <-c.wanted:
	case <-c.ctx.Done():
	}
}

// set changes fields that mu guards, and wakes those that wait for a change.
func (c *client) set(change func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	change()
	close(c.changed)
	c.changed = make(chan struct{})
}

// finish ends the session on our side, without telling the servers.
func (c *client) finish(cause error) {
	c.cancel()
	c.set(func() {
		if c.cause == nil {
			c.cause = cause
			close(c.done)
		}
	})
}

// err returns why the session has ended, or nil if it has not.
func (c *client) err() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.cause
}

// isNew reports whether the session has yet to begin, or did so lately. An older one that
// nobody used would have to be proven first.
func (c *client) isNew() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.cause == nil && (c.id == 0 || driver.Now().Sub(c.since) < maxIdleAge(c.timeout))
}

// awaitConn waits for a connection. It fails when all servers have been tried in vain since
// the call began. With forever it keeps waiting, and does not shorten the pauses between
// rounds.
func (c *client) awaitConn(ctx context.Context, forever bool) (*serverConn, error) {
	until := 0
	for {
		c.mu.Lock()
		l, cause, err, changed := c.conn, c.cause, c.lastErr, c.changed
		if until == 0 {
			until = c.round
		}
		failed, backingOff := c.failed >= until, c.backingOff
		c.mu.Unlock()
		switch {
		case cause != nil:
			return nil, cause
		case l != nil && l.ctx.Err() == nil: // otherwise it is broken and about to be replaced
			return l, nil
		case failed && !forever:
			return nil, err
		case backingOff && !forever:
			select {
			case c.wanted <- struct{}{}:
			default:
			}
		}
		select {
		case <-changed:
		case <-ctx.Done():
			if err == nil {
				return nil, ctx.Err()
			}
			return nil, fmt.Errorf("%w: %w", ctx.Err(), err)
		}
	}
}

// currentConn returns the connection, or nil, and a channel that is closed when that changes.
func (c *client) currentConn() (*serverConn, <-chan struct{}) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.conn, c.changed
}

// serve offers the connection to callers until it breaks, and returns the server to try
// next. If an answer is late, and another server can be reached before it comes, serve
// returns the connection to that server. So a long distance alone never breaks a
// connection. It does the same when the server's name no longer resolves to its address,
// once another server accepts sessions.
func (c *client) serve(l *serverConn, limit time.Duration) (net.Conn, endpoint) {
	c.set(func() { c.conn, c.lastErr = l, nil })
	defer func() {
		c.set(func() { c.conn, c.lastErr = nil, errBroken })
		l.fail(errBroken)
	}()
	look := time.NewTicker(max(limit/4, 10*time.Millisecond))
	defer look.Stop()
	for other := l.server; ; {
		select {
		case <-l.ctx.Done():
			return nil, l.server.nextIn(c.st.endpoints())
		case <-look.C:
		}
		limit = max(limit, c.replyTimeout(0))
		servers, oldest := c.st.endpoints(), l.oldest()
		late := func(d time.Duration) bool {
			return !oldest.IsZero() && l.oldest() == oldest && oldest.Add(d).Reached(driver.Now())
		}
		moved := !slices.Contains(servers, l.server)
		if !moved && !late(limit) {
			continue
		}
		// Reconnecting to the same server loses the requests under way, and helps only if
		// the connection is dead without an error. So wait longer.
		if other = other.nextIn(servers); other == l.server && !late(min(c.requested/3, requestTimeout)) {
			continue
		}
		if !late(limit) && !c.st.acceptsSessions(l.ctx, other, limit) {
			continue
		}
		conn, err := c.st.dial(l.ctx, other, limit)
		switch {
		case err != nil && late(requestTimeout):
			return nil, other.nextIn(servers) // waiters must learn that their watches are dead
		case err != nil: // there is no better connection
		case (moved || late(limit)) && l.ctx.Err() == nil:
			return conn, other
		default:
			conn.Close()
		}
	}
}

// end closes the session at the servers, and waits for their answer or the end of ctx.
func (c *client) end(ctx context.Context) {
	defer c.finish(errClosed)
	c.mu.Lock()
	none := c.id == 0
	if none {
		c.cancel() // so that setSession refuses a late handshake
	}
	c.mu.Unlock()
	for !none && ctx.Err() == nil {
		l, err := c.awaitConn(ctx, true)
		if err != nil {
			return
		}
		if l.closeSession().wait(ctx) == nil {
			select {
			case <-l.ctx.Done(): // until then the connection counts towards maxClientCnxns
			case <-time.After(4 * minReconnectDelay):
			}
			return
		}
	}
}

// dial connects to a server.
func (st *store) dial(ctx context.Context, server endpoint, limit time.Duration) (net.Conn, error) {
	began := time.Now()
	dialing, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	conn, err := st.dialer.Dial(dialing, "tcp", server.addr)
	if err != nil {
		return nil, explainClose(err)
	}
	st.rtt.Observe(time.Since(began))
	config := st.o.TLS
	if config == nil {
		return conn, nil
	}
	if config.ServerName == "" {
		config = config.Clone()
		config.ServerName, _, _ = net.SplitHostPort(server.name)
	}
	shaking, done := context.WithTimeout(ctx, st.tlsTimeout(max(limit, 3*st.rtt.Peak())))
	defer done()
	secured := tls.Client(conn, config)
	// A callback in config may hang.
	if err := await.Err(shaking, func() error { return secured.HandshakeContext(shaking) }); err != nil {
		return nil, errors.Join(fmt.Errorf("TLS handshake: %w", err), conn.Close())
	}
	st.tlsRTT.Observe(time.Since(began))
	return secured, nil
}

// tlsTimeout returns the timeout of a TLS handshake, which takes longer than a request.
func (st *store) tlsTimeout(limit time.Duration) time.Duration {
	if len(st.endpoints()) == 1 { // there is no other server to try
		return requestTimeout
	}
	return min(max(limit, 2*st.tlsRTT.Peak()), requestTimeout)
}
