package zookeeper

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-zookeeper/zk"

	"github.com/interlock-go/lock/driver"
)

// client connects one session to the servers. It has one connection at a time. It changes
// to the next server when the connection breaks, or when an answer is late and another
// server can be reached before it comes. Only the servers decide that the session has
// ended.
type client struct {
	st     *store
	asked  time.Duration // the requested session timeout
	least  time.Duration // the shortest time limit for an answer; see patience
	ctx    context.Context
	cancel context.CancelFunc
	wanted chan struct{} // buffered: somebody needs a connection
	over   chan struct{} // closed when why is set
	closed atomic.Bool   // the servers have confirmed the end of the session

	// xid numbers the requests of all connections. A server matches a committed write to its
	// request by session and number, also if the write came over an earlier connection.
	xid atomic.Int32

	mu       sync.Mutex
	changed  chan struct{} // closed, and replaced, when anything below changes
	timeout  time.Duration // of the session: as requested, then as the servers set it
	id       int64         // 0 before there is a session
	password string
	since    driver.Instant // when the session was requested
	link     *link          // nil without a connection
	round    int            // number of the current or next round of attempts, one at each server
	resting  bool           // between two rounds
	failed   int            // the last round in which no server answered
	err      error          // of the last attempt
	why      error          // why the session ended
}

var (
	errClosed  = errors.New("the session was closed")
	errBroken  = errors.New("the connection broke before the answer came")
	errLate    = fmt.Errorf("no answer within %v", patience)
	errShorter = errors.New("the servers shortened the session: their maxSessionTimeout has changed")
)

const (
	// patience is the longest wait for an answer.
	patience = 5 * time.Second
	// brief is the life of a connection that a server closed at its first requests.
	brief = 50 * time.Millisecond
)

// newClient starts to create a session.
func (st *store) newClient(timeout, least time.Duration) *client {
	c := &client{
		st: st, asked: timeout, timeout: timeout, least: least, round: 1,
		wanted: make(chan struct{}, 1), over: make(chan struct{}), changed: make(chan struct{}),
	}
	c.ctx, c.cancel = context.WithCancel(st.life)
	st.bg.Go(c.run)
	return c
}

// pace is the longest recent time that the servers took for an answer. It reflects the
// distance and how busy they are.
type pace struct{ atomic.Int64 }

func (p *pace) took(d time.Duration) {
	old := p.Load()
	p.Store(max(int64(d), old-old/16))
}

// patience returns the time limit for a server's answer, after a number of rounds in
// which no server answered in time. It is short enough to try another server before locks
// are lost.
func (c *client) patience(rounds int) time.Duration {
	usual := min(3*time.Duration(c.st.pace.Load()), c.asked/3)
	return min(max(c.least, usual)<<min(rounds, 5), patience)
}

// run keeps the session connected until it ends.
func (c *client) run() {
	defer c.finish(errClosed)
	server := c.st.resolver.first()
	var refusal error // the most telling error of this round
	var next net.Conn // a connection that is already open
	sure := true      // no server of this round is likely to answer the next one
	for vain := 0; ; {
		servers := c.endpoints(next == nil)
		if next == nil && !slices.Contains(servers, server) {
			server = servers[0]
		}
		n := len(servers)
		limit := c.patience(vain / n)
		l, err := c.connect(server, next, limit)
		tried := server
		next, server = nil, server.nextIn(servers)
		if errors.Is(err, zk.ErrSessionExpired) || errors.Is(err, errShorter) {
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
			useful := l.useful() || time.Since(began) > patience
			if useful {
				vain = 0
			}
			if next != nil {
				vain++
			}
			if next != nil || useful {
				if time.Since(began) < brief { // otherwise it would connect thousands of times a second
					select {
					case <-time.After(brief):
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
		c.set(func() { c.err = refusal })
		sure = sure && !mayPass(err, vain/n)
		if vain++; vain%n == 0 {
			c.rest(vain/n, sure)
			sure, refusal = true, nil
		}
	}
}

// endpoints returns the servers' addresses. With fresh it briefly waits for a new lookup.
func (c *client) endpoints(fresh bool) []endpoint {
	r := &c.st.resolver
	if fresh {
		awaitLookups(c.ctx, r.refresh(c.st.life, lookupFreshness), lookupFreshness)
	} else {
		r.refresh(c.st.life, lookupInterval)
	}
	return r.endpoints()
}

// isUnreachable reports whether no TCP connection came about.
func isUnreachable(err error) bool {
	op, ok := errors.AsType[*net.OpError](err)
	return ok && op.Op == "dial"
}

// mayPass reports whether a server that failed may succeed in the next round. A late server
// may be far away, and gets more time then. One that hangs up may be starting. A broken
// connection says nothing about the next one.
func mayPass(err error, rounds int) bool {
	var late net.Error
	return errors.As(err, &late) && late.Timeout() && rounds < 5 ||
		(errors.Is(err, io.EOF) || errors.Is(err, errBroken)) && rounds < 3
}

// connect makes the session's next connection, over conn if that is not nil.
func (c *client) connect(server endpoint, conn net.Conn, limit time.Duration) (*link, error) {
	if conn == nil {
		var err error
		if conn, err = c.dial(c.ctx, server, limit); err != nil {
			return nil, err
		}
	}
	return c.greet(conn, server, max(limit, c.patience(0)))
}

// rest pauses after a round in which no server answered. The pause grows each time, and
// ends early if somebody needs a connection. If sure, waiting callers get an error.
func (c *client) rest(rounds int, sure bool) {
	c.set(func() {
		if sure {
			c.failed = c.round
		}
		c.resting, c.round = true, c.round+1
	})
	defer c.set(func() { c.resting = false })
	const least = 50 * time.Millisecond
	long := min(least<<min(rounds, 5), time.Second)
	pause := time.NewTimer(least + rand.N(least))
	defer pause.Stop()
	select {
	case <-pause.C:
	case <-c.ctx.Done():
		return
	}
	pause.Reset(long)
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
func (c *client) finish(why error) {
	c.cancel()
	c.set(func() {
		if c.why == nil {
			c.why = why
			close(c.over)
		}
	})
}

// dead returns why the session has ended, or nil if it has not.
func (c *client) dead() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.why
}

// isNew reports whether the session has yet to begin, or did so lately. An older one that
// nobody used would have to be proven first.
func (c *client) isNew() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.why == nil && (c.id == 0 || driver.Now().Sub(c.since) < c.timeout/3)
}

// linked waits for a connection. It fails when all servers have been tried in vain since
// the call began. With ever it keeps waiting, and does not shorten the pauses between
// rounds.
func (c *client) linked(ctx context.Context, ever bool) (*link, error) {
	until := 0
	for {
		c.mu.Lock()
		l, why, err, changed := c.link, c.why, c.err, c.changed
		if until == 0 {
			until = c.round
		}
		failed, resting := c.failed >= until, c.resting
		c.mu.Unlock()
		switch {
		case why != nil:
			return nil, why
		case l != nil && l.ctx.Err() == nil: // otherwise it is broken and about to be replaced
			return l, nil
		case failed && !ever:
			return nil, err
		case resting && !ever:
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

// now returns the connection, or nil, and a channel that is closed when that changes.
func (c *client) now() (*link, <-chan struct{}) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.link, c.changed
}

// serve offers the connection to callers until it breaks, and returns the server to try
// next. If an answer is late, and another server can be reached before it comes, serve
// returns the connection to that server. So a long distance alone never breaks a
// connection. It does the same when the server's name no longer resolves to its address.
func (c *client) serve(l *link, limit time.Duration) (net.Conn, endpoint) {
	c.set(func() { c.link, c.err = l, nil })
	defer func() {
		c.set(func() { c.link, c.err = nil, errBroken })
		l.fail(errBroken)
	}()
	look := time.NewTicker(max(limit/4, 10*time.Millisecond))
	defer look.Stop()
	for other := l.server; ; {
		select {
		case <-l.ctx.Done():
			return nil, l.server.nextIn(c.st.resolver.endpoints())
		case <-look.C:
		}
		limit = max(limit, c.patience(0))
		servers, oldest := c.endpoints(false), l.oldest()
		late := func(d time.Duration) bool {
			return !oldest.IsZero() && l.oldest() == oldest && oldest.Add(d).Reached(driver.Now())
		}
		moved := !slices.Contains(servers, l.server)
		if !moved && !late(limit) {
			continue
		}
		// Reconnecting to the same server loses the requests under way, and helps only if
		// the connection is dead without an error. So wait longer.
		if other = other.nextIn(servers); other == l.server && !late(min(c.asked/3, patience)) {
			continue
		}
		conn, err := c.dial(l.ctx, other, limit)
		switch {
		case err != nil && late(patience):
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
		c.cancel() // so that begun refuses a late greeting
	}
	c.mu.Unlock()
	for !none && ctx.Err() == nil {
		l, err := c.linked(ctx, true)
		if err != nil {
			return
		}
		if l.closeSession().wait(ctx) == nil {
			select {
			case <-l.ctx.Done(): // until then the connection counts towards maxClientCnxns
			case <-time.After(4 * brief):
			}
			return
		}
	}
}
