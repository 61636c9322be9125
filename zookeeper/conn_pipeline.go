package zookeeper

import (
	"cmp"
	"context"
	"errors"
	"net"
	"sync"
	"time"

	"github.com/go-zookeeper/zk"

	"github.com/interlock-go/lock/driver"
)

// serverConn is a connection on which a server has accepted the session. The server answers
// requests in the order in which they were sent.
type serverConn struct {
	c      *client
	conn   net.Conn
	server endpoint
	since  driver.Instant  // when the handshake was sent
	ctx    context.Context // ends when it is broken
	cancel context.CancelFunc
	wake   chan struct{} // buffered: there is something to write
	zk     *zk.Conn      // encodes requests and decodes replies: see guard

	sending sync.Mutex // held until the library has encoded a request

	mu       sync.Mutex
	err      error // why it is broken
	encoding *call // the request that the library is encoding
	out      []byte
	calls    []*call               // unanswered requests, the oldest first
	pinged   driver.Instant        // when the oldest unanswered ping was sent; zero if there is none
	answered bool                  // whether any request was answered
	watches  map[string][]*watcher // by path

	lastRead  driver.Instant // when the server last sent something
	recovered chan struct{}  // see stalled; nil if nobody waits
}

// call is a request, and then its answer.
type call struct {
	xid  int32
	op   int32
	at   driver.Instant // when it was sent, or just before
	done chan struct{}
	err  error

	// For a request of the library:
	queued  chan struct{} // closed when the request has its place in the order
	libXID  int32         // its number there
	watch   *watcher      // see send
	failure error         // what the server answered; guarded by serverConn.mu
	created int64         // the czxid of the node that a create made
}

func newServerConn(c *client, conn net.Conn, server endpoint, since driver.Instant, g sessionInfo) *serverConn {
	l := &serverConn{c: c, conn: conn, server: server, since: since, lastRead: since, wake: make(chan struct{}, 1), watches: make(map[string][]*watcher)}
	l.ctx, l.cancel = context.WithCancel(c.ctx)
	context.AfterFunc(l.ctx, func() { l.fail(errClosed) })
	l.zk = l.startLibrary(g)
	// Pings show when a server is frozen. They are frequent enough that a waiter does not
	// miss a free lock for long.
	c.st.bg.Go(func() { l.write(min(g.timeout/4, time.Second)) })
	return l
}

// fail breaks the serverConn, once.
func (l *serverConn) fail(err error) {
	l.mu.Lock()
	calls, watches := l.calls, l.watches
	if l.err == nil {
		l.err = err
	}
	l.calls, l.watches = nil, nil
	l.mu.Unlock()
	l.cancel()
	l.conn.Close()
	for _, c := range calls {
		if c.queued == nil { // the library ends the others
			c.err = err
			close(c.done)
		}
	}
	for _, ns := range watches {
		for _, n := range ns {
			n.fire()
		}
	}
}

// oldest returns when the oldest unanswered request or ping was sent, or zero.
func (l *serverConn) oldest() driver.Instant {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.calls) > 0 && (l.pinged.IsZero() || l.pinged.Sub(l.calls[0].at) > 0) {
		return l.calls[0].at
	}
	return l.pinged
}

func (l *serverConn) useful() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.answered
}

// send makes one call of the library in the background. It returns once the request is
// queued, so that no later request overtakes it, even if its caller gives up. If n is not
// nil the request, a read, sets a watch that notifies n.
func (l *serverConn) send(n *watcher, do func(*zk.Conn) error) *call {
	l.sending.Lock()
	defer l.sending.Unlock()
	c := &call{at: driver.Now(), done: make(chan struct{}), queued: make(chan struct{}), watch: n}
	l.mu.Lock()
	l.encoding = c
	l.mu.Unlock()
	go func() {
		defer close(c.done)
		err := do(l.zk)
		broken := errors.Is(err, zk.ErrConnectionClosed) || errors.Is(err, zk.ErrClosing) || errors.Is(err, errProtocol)
		if broken {
			l.fail(err)
		}
		l.mu.Lock()
		defer l.mu.Unlock()
		if c.err = cmp.Or(c.failure, err); broken {
			c.err = l.err
		}
	}()
	select {
	case <-c.queued:
	case <-c.done:
	}
	return c
}

// forward queues the request that the library has encoded for send.
func (l *serverConn) forward(xid, op int32, body packet) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.err != nil {
		return
	}
	c := l.encoding
	if n := c.watch; n != nil {
		body = body[: len(body)-1 : len(body)-1].flag(true) // the last field of a read
		l.watches[n.path] = append(l.watches[n.path], n)
	}
	if op == opCreate { // the library lacks this variant, whose reply has the stat
		op = opCreate2
	}
	c.libXID = xid
	l.enqueue(c, op, body)
	close(c.queued)
}

// closeSession sends the request that ends the session. zk.Conn.Close would not tell
// whether it succeeded.
func (l *serverConn) closeSession() *call {
	l.mu.Lock()
	defer l.mu.Unlock()
	c := &call{at: driver.Now(), done: make(chan struct{}), err: l.err}
	if l.err != nil {
		close(c.done)
	} else {
		l.enqueue(c, opClose, nil)
	}
	return c
}

// enqueue adds a request to those to be written. l.mu is held.
func (l *serverConn) enqueue(c *call, op int32, body packet) {
	c.xid, c.op = l.c.xid.Add(1)&0x7fffffff, op
	l.calls = append(l.calls, c)
	l.out = append(packet(l.out).int(int32(8+len(body)), c.xid, op), body...)
	select {
	case l.wake <- struct{}{}:
	default:
	}
}

// write sends the requests, and a ping after each idle period.
func (l *serverConn) write(idle time.Duration) {
	ping := time.NewTimer(idle)
	defer ping.Stop()
	for {
		var out []byte
		select {
		case <-l.ctx.Done():
			return
		case <-l.wake:
			l.mu.Lock()
			out, l.out = l.out, nil
			l.mu.Unlock()
		case <-ping.C:
			out = packet{}.int(xidPing, opPing).frame()
			l.mu.Lock()
			if l.pinged.IsZero() {
				l.pinged = driver.Now()
			}
			l.mu.Unlock()
		}
		if _, err := l.conn.Write(out); err != nil {
			l.fail(err)
			return
		}
		ping.Reset(idle)
	}
}

// dispatch passes an answer to its call, or an event to its watchers. It returns the frame
// for the library, if any.
func (l *serverConn) dispatch(a *decoder) ([]byte, error) {
	xid := a.int()
	a.long() // the last transaction that the server knows
	code := a.int()
	if a.bad {
		return nil, errProtocol
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.recordRead()
	switch {
	case xid == xidEvent:
		event := zk.EventType(a.int())
		a.int() // the session's state
		path := a.text()
		if a.bad {
			return nil, errProtocol
		}
		for _, n := range l.watches[path] {
			n.deleted.Store(event == zk.EventNodeDeleted)
			n.fire()
		}
		delete(l.watches, path)
		return nil, nil
	case xid == xidPing:
		l.pinged = driver.Instant{}
		return nil, nil
	case xid < 0: // the answer to the credentials: see there
		return nil, nil
	case len(l.calls) == 0 || l.calls[0].xid != xid:
		return nil, errProtocol
	}
	c := l.calls[0]
	var body []byte
	failure := code
	if code == 0 {
		if body, failure = a.validate(c.op); a.bad {
			return nil, errProtocol
		}
		if c.op == opCreate2 {
			reply := decoder{p: body}
			reply.skipString()
			c.created = reply.long()
		}
	}
	if err := codeError(failure); errors.Is(err, zk.ErrSessionMoved) { // a handshake that timed out has arrived after all
		return nil, err
	}
	l.calls = l.calls[1:]
	l.answered = true
	if c.op == opClose && code == 0 {
		l.c.closed.Store(true)
	}
	l.c.st.rtt.Observe(driver.Now().Sub(c.at))
	if c.queued != nil {
		c.failure = codeError(failure)
		size := 16 + len(body)
		return append(make(packet, 0, 4+size).int(int32(size), c.libXID).long(0).int(code), body...), nil
	}
	c.err = codeError(code)
	close(c.done)
	return nil, nil
}

// wait waits for the answer, until ctx ends or requestTimeout has passed.
func (c *call) wait(ctx context.Context) error {
	select {
	case <-c.done:
		return c.err
	default:
	}
	late := time.NewTimer(requestTimeout)
	defer late.Stop()
	select {
	case <-c.done:
		return c.err
	case <-ctx.Done():
		return ctx.Err()
	case <-late.C:
		return errTimeout
	}
}
