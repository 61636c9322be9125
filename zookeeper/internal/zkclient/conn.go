package zkclient

import (
	"cmp"
	"context"
	"errors"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/go-zookeeper/zk"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/zookeeper/internal/wire"
)

// serverConn is a connection on which a server has accepted the session. The server answers
// requests in the order in which they were sent.
type serverConn struct {
	session *Session
	conn    net.Conn
	server  Endpoint
	since   driver.Instant  // when the handshake was sent
	ctx     context.Context // ends when it is broken
	cancel  context.CancelFunc
	wake    chan struct{} // buffered: there is something to write
	zk      *zk.Conn      // encodes requests and decodes replies: see guard

	sending sync.Mutex // held until the library has encoded a request

	mu       sync.Mutex
	err      error // why it is broken
	encoding *call // the request that the library is encoding
	out      []byte
	calls    []*call               // unanswered requests, the oldest first
	pings    []driver.Instant      // when the unanswered pings were sent, the oldest first
	answered bool                  // whether any request was answered
	watches  map[string][]*Watcher // by path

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
	watch   *Watcher      // see send
	failure error         // what the server answered; guarded by serverConn.mu
	created int64         // the czxid of the node that a create made
}

func newServerConn(s *Session, conn net.Conn, server Endpoint, since driver.Instant, info sessionInfo) *serverConn {
	sc := &serverConn{session: s, conn: conn, server: server, since: since, lastRead: since, wake: make(chan struct{}, 1), watches: make(map[string][]*Watcher)}
	sc.ctx, sc.cancel = context.WithCancel(s.ctx)
	context.AfterFunc(sc.ctx, func() { sc.fail(errClosed) })
	sc.zk = sc.startLibrary(info)
	// Pings show when a server is frozen. They are frequent enough that a Watcher does not
	// miss a change for long.
	s.client.tasks.Go(func() { sc.write(min(info.timeout/4, time.Second)) })
	return sc
}

// fail breaks the serverConn, once.
func (sc *serverConn) fail(err error) {
	sc.mu.Lock()
	calls := sc.calls
	watches := sc.watches
	if sc.err == nil {
		sc.err = err
	}
	sc.calls = nil
	sc.watches = nil
	sc.mu.Unlock()
	sc.cancel()
	sc.conn.Close()
	for _, c := range calls {
		if c.queued == nil { // the library ends the others
			c.err = err
			close(c.done)
		}
	}
	for _, watchers := range watches {
		for _, w := range watchers {
			w.fire()
		}
	}
}

// oldest returns when the oldest unanswered request or ping was sent, or zero.
func (sc *serverConn) oldest() driver.Instant {
	sc.mu.Lock()
	defer sc.mu.Unlock()
	var pinged driver.Instant
	if len(sc.pings) > 0 {
		pinged = sc.pings[0]
	}
	if len(sc.calls) > 0 && (pinged.IsZero() || pinged.Sub(sc.calls[0].at) > 0) {
		return sc.calls[0].at
	}
	return pinged
}

// cause returns why the serverConn broke, as far as the next attempt should know.
func (sc *serverConn) cause() error {
	sc.mu.Lock()
	defer sc.mu.Unlock()
	if isLoginError(sc.err) {
		return sc.err
	}
	return ErrBroken
}

func (sc *serverConn) useful() bool {
	sc.mu.Lock()
	defer sc.mu.Unlock()
	return sc.answered
}

// send makes one call of the library in the background. It returns once the request is
// queued, so that no later request overtakes it, even if its caller gives up. If w is not
// nil the request, a read, sets a watch that notifies w.
func (sc *serverConn) send(w *Watcher, do func(*zk.Conn) error) *call {
	sc.sending.Lock()
	defer sc.sending.Unlock()
	c := &call{at: driver.Now(), done: make(chan struct{}), queued: make(chan struct{}), watch: w}
	sc.mu.Lock()
	sc.encoding = c
	sc.mu.Unlock()
	go func() {
		defer close(c.done)
		err := do(sc.zk)
		broken := errors.Is(err, zk.ErrConnectionClosed) || errors.Is(err, zk.ErrClosing) || errors.Is(err, wire.ErrMalformed)
		if broken {
			sc.fail(err)
		}
		sc.mu.Lock()
		defer sc.mu.Unlock()
		c.err = cmp.Or(c.failure, err)
		if broken {
			c.err = sc.err
		}
	}()
	select {
	case <-c.queued:
	case <-c.done:
	}
	return c
}

// forward queues the request that the library has encoded for send.
func (sc *serverConn) forward(xid, op int32, body wire.Packet) {
	sc.mu.Lock()
	defer sc.mu.Unlock()
	if sc.err != nil {
		return
	}
	c := sc.encoding
	if w := c.watch; w != nil {
		body = body[: len(body)-1 : len(body)-1].Flag(true) // the last field of a read
		sc.watches[w.path] = append(sc.watches[w.path], w)
	}
	if op == wire.OpCreate { // the library lacks this variant, whose reply has the stat
		op = wire.OpCreate2
	}
	c.libXID = xid
	sc.enqueueLocked(c, op, body)
	close(c.queued)
}

// closeSession sends the request that ends the session. zk.Conn.Close would not tell
// whether it succeeded.
func (sc *serverConn) closeSession() *call {
	sc.mu.Lock()
	defer sc.mu.Unlock()
	c := &call{at: driver.Now(), done: make(chan struct{}), err: sc.err}
	if sc.err != nil {
		close(c.done)
	} else {
		sc.enqueueLocked(c, wire.OpClose, nil)
	}
	return c
}

// enqueueLocked adds a request to those to be written.
func (sc *serverConn) enqueueLocked(c *call, op int32, body wire.Packet) {
	c.xid = sc.session.xid.Add(1) & 0x7fffffff
	c.op = op
	sc.calls = append(sc.calls, c)
	sc.out = append(wire.Packet(sc.out).Int(int32(8+len(body)), c.xid, op), body...)
	select {
	case sc.wake <- struct{}{}:
	default:
	}
}

// write sends the requests, and a ping after each idle period.
func (sc *serverConn) write(idle time.Duration) {
	ping := time.NewTimer(idle)
	defer ping.Stop()
	for {
		var out []byte
		select {
		case <-sc.ctx.Done():
			return
		case <-sc.wake:
			sc.mu.Lock()
			out, sc.out = sc.out, nil
			sc.mu.Unlock()
		case <-ping.C:
			out = wire.Packet{}.Int(wire.XIDPing, wire.OpPing).Frame()
			sc.mu.Lock()
			sc.pings = append(sc.pings, driver.Now())
			sc.mu.Unlock()
		}
		if _, err := sc.conn.Write(out); err != nil {
			sc.fail(err)
			return
		}
		ping.Reset(idle)
	}
}

// dispatch passes an answer to its call, or an event to its watchers. It returns the frame
// for the library, if any.
func (sc *serverConn) dispatch(d *wire.Decoder) ([]byte, error) {
	xid := d.Int()
	d.Long() // the last transaction that the server knows
	code := d.Int()
	if d.Bad {
		return nil, wire.ErrMalformed
	}
	switch {
	case code == codeAuthRequired: // the server hangs up after this code and the next
		return nil, loginError{codeError(code)}
	case code == codeAuthFailed && xid == wire.XIDAuth: // not Answered: it may still carry out later requests
		return nil, loginError{zk.ErrAuthFailed}
	case xid == wire.XIDPing:
		if sent, ok := sc.takePing(); ok && code == 0 {
			sc.session.recordReply(sent, sc, false) // so that the first write of an idle session has a recent request to prove
		}
		return nil, nil
	}
	sc.mu.Lock()
	defer sc.mu.Unlock()
	sc.recordReadLocked()
	switch {
	case xid == wire.XIDEvent:
		event := zk.EventType(d.Int())
		d.Int() // the session's state
		path := d.Text()
		if d.Bad {
			return nil, wire.ErrMalformed
		}
		for _, w := range sc.watches[path] {
			w.deleted.Store(event == zk.EventNodeDeleted)
			w.fire()
		}
		delete(sc.watches, path)
		return nil, nil
	case xid < 0: // the answer to the credentials: see there
		return nil, nil
	case len(sc.calls) == 0 || sc.calls[0].xid != xid:
		return nil, wire.ErrMalformed
	}
	c := sc.calls[0]
	var body []byte
	failure := code
	if code == 0 {
		body, failure = d.Validate(c.op)
		if d.Bad {
			return nil, wire.ErrMalformed
		}
		if c.op == wire.OpCreate2 {
			reply := wire.Decoder{Rest: body}
			reply.SkipString()
			c.created = reply.Long()
		}
	}
	if err := codeError(failure); errors.Is(err, zk.ErrSessionMoved) { // a handshake that timed out has arrived after all
		return nil, err
	}
	sc.calls = sc.calls[1:]
	sc.answered = true
	if c.op == wire.OpClose && code == 0 {
		sc.session.closed.Store(true)
	}
	sc.session.client.rtt.Observe(driver.Now().Sub(c.at))
	if c.queued != nil {
		c.failure = codeError(failure)
		size := 16 + len(body)
		return append(make(wire.Packet, 0, 4+size).Int(int32(size), c.libXID).Long(0).Int(code), body...), nil
	}
	c.err = codeError(code)
	close(c.done)
	return nil, nil
}

// takePing records the answer to a ping, and returns when that was sent. ok is false if none was.
func (sc *serverConn) takePing() (sent driver.Instant, ok bool) {
	sc.mu.Lock()
	defer sc.mu.Unlock()
	sc.recordReadLocked()
	if len(sc.pings) == 0 {
		return driver.Instant{}, false
	}
	sent = sc.pings[0]
	sc.pings = slices.Delete(sc.pings, 0, 1)
	return sent, true
}

// wait waits for the answer, until ctx ends or RequestTimeout has passed.
func (c *call) wait(ctx context.Context) error {
	select {
	case <-c.done:
		return c.err
	default:
	}
	var late <-chan time.Time
	if deadline, ok := ctx.Deadline(); !ok || time.Until(deadline) > RequestTimeout {
		late = time.After(RequestTimeout)
	}
	select {
	case <-c.done:
		return c.err
	case <-ctx.Done():
		return ctx.Err()
	case <-late:
		return ErrTimeout
	}
}
