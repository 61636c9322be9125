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

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/await"
	"github.com/interlock-go/lock/internal/base/backoff"
)

// client connects one session to the servers. It has one connection at a time. It changes
// to the next server when the connection breaks, or when an answer is late and another
// server resumes the session. Only the servers decide that the session has ended.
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
	creator    endpoint       // the server that created the session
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
	defer c.st.ensemble.clients.Delete(c)
	defer c.finish(errClosed)
	server, _ := c.st.preferred.Load().(endpoint)
	var round []attempt  // the failures of this round
	var next *serverConn // the replacement of the last connection
	sure := true         // no server of this round is likely to answer the next one
	delay := backoff.Exponential{Min: 2 * minReconnectDelay, Max: time.Second}
	for failures := 0; c.ctx.Err() == nil; {
		if next == nil {
			c.st.refreshEndpoints(c.ctx)
		}
		servers := c.st.endpoints()
		if !slices.Contains(servers, server) {
			server = servers[0]
		}
		n := len(servers)
		limit := c.replyTimeout(failures / n)
		var err error
		if next == nil {
			next, err = c.connect(server, limit)
		}
		if c.ctx.Err() != nil { // which ends the connection too
			return
		}
		if err == nil {
			l, began := next, time.Now()
			next = c.serve(l, limit)
			if c.closed.Load() {
				return
			}
			server, servers = l.server, c.st.endpoints()
			useful := l.useful() || time.Since(began) > requestTimeout
			if useful {
				failures, round, sure = 0, nil, true
				delay.Reset()
			}
			if next != nil {
				failures++
				continue
			}
			if useful {
				if time.Since(began) < minReconnectDelay { // otherwise it would connect thousands of times a second
					select {
					case <-time.After(minReconnectDelay):
					case <-c.ctx.Done():
					}
				}
				server = server.nextIn(servers)
				continue
			}
			err = errBroken
		}
		foreign, _ := errors.AsType[foreignError](err)
		round = append(round, attempt{server: server, origin: foreign.origin, err: err})
		if c.st.followReplacement(round) {
			sure, round = true, nil
			continue
		}
		server = server.nextIn(servers)
		roundErr := c.st.roundError(round, len(round) >= n)
		c.set(func() { c.lastErr = roundErr })
		sure = sure && !isTransient(err, failures/n)
		failures++
		if len(round) >= n {
			c.backOff(delay.Next(), sure)
			sure, round = true, nil
		}
	}
}

// connect makes the session's next connection.
func (c *client) connect(server endpoint, limit time.Duration) (*serverConn, error) {
	conn, err := c.st.dial(c.ctx, server, limit)
	if err != nil {
		return nil, err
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

// awaitConn waits for a connection that is not stalled. It fails when all servers have been tried
// in vain since the call began, or after requestTimeout. With forever it keeps waiting, does not
// shorten the pauses between rounds, and takes a stalled connection too.
func (c *client) awaitConn(ctx context.Context, forever bool) (*serverConn, error) {
	until := 0
	var cancel context.CancelFunc
	for {
		c.mu.Lock()
		l, cause, err, changed := c.conn, c.cause, c.lastErr, c.changed
		if until == 0 {
			until = c.round
		}
		failed, backingOff := c.failed >= until, c.backingOff
		c.mu.Unlock()
		var recovered <-chan struct{}
		switch {
		case cause != nil:
			return nil, cause
		case l != nil && l.ctx.Err() == nil: // otherwise it is broken and about to be replaced
			recovered = l.stalled()
			if recovered == nil || forever {
				return l, nil
			}
			err = fmt.Errorf("%v: %w", l.server, errStalled)
		case failed && !forever:
			return nil, err
		case backingOff && !forever:
			select {
			case c.wanted <- struct{}{}:
			default:
			}
		}
		if cancel == nil && !forever { // only now, since most calls do not wait
			ctx, cancel = context.WithTimeout(ctx, requestTimeout) //nolint:fatcontext // at most once
			defer cancel()
		}
		select {
		case <-changed:
		case <-recovered:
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
