package zookeeper

import (
	"bufio"
	"context"
	"net"
	"sync"
	"time"

	"github.com/interlock-go/lock/driver"
)

// link is a connection on which a server has accepted the session. The server answers
// requests in the order in which they were sent.
type link struct {
	c      *client
	conn   net.Conn
	server endpoint
	since  driver.Instant  // when the greeting was sent
	ctx    context.Context // ends when it is broken
	cancel context.CancelFunc
	wake   chan struct{} // buffered: there is something to write

	mu       sync.Mutex
	err      error // why it is broken
	out      []byte
	calls    []*call              // unanswered requests, the oldest first
	pinged   driver.Instant       // when the oldest unanswered ping was sent; zero if there is none
	answered bool                 // whether any request was answered
	watches  map[string][]*notice // by path
}

// call is a request, and then its answer.
type call struct {
	xid   int32
	op    int32
	at    driver.Instant // when it was sent, or just before
	done  chan struct{}
	reply *answer
	err   error
}

// notice reports that a watched node was changed or deleted, or that the watch has ended.
type notice struct {
	l    *link
	path string
	came chan struct{} // closed in each of these cases
}

func newLink(c *client, conn net.Conn, server endpoint, since driver.Instant, timeout time.Duration) *link {
	l := &link{c: c, conn: conn, server: server, since: since, wake: make(chan struct{}, 1), watches: make(map[string][]*notice)}
	l.ctx, l.cancel = context.WithCancel(c.ctx)
	context.AfterFunc(l.ctx, func() { l.fail(errClosed) })
	c.st.bg.Go(l.read)
	// Pings show when a server is frozen. They are frequent enough that a waiter does not
	// miss a free lock for long.
	c.st.bg.Go(func() { l.write(min(timeout/4, time.Second)) })
	return l
}

// fail breaks the link, once.
func (l *link) fail(err error) {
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
		c.err = err
		close(c.done)
	}
	for _, ns := range watches {
		for _, n := range ns {
			close(n.came)
		}
	}
}

// oldest returns when the oldest unanswered request or ping was sent, or zero.
func (l *link) oldest() driver.Instant {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.calls) > 0 && (l.pinged.IsZero() || l.pinged.Sub(l.calls[0].at) > 0) {
		return l.calls[0].at
	}
	return l.pinged
}

func (l *link) useful() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.answered
}

// send sends a request. If n is not nil, the request sets a watch that notifies n.
func (l *link) send(op int32, body packet, n *notice) *call {
	c := &call{at: driver.Now(), done: make(chan struct{})}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.err != nil {
		c.err = l.err
		close(c.done)
		return c
	}
	if n != nil {
		l.watches[n.path] = append(l.watches[n.path], n)
	}
	l.enqueue(c, op, body)
	return c
}

// enqueue adds a request to those to be written. l.mu is held.
func (l *link) enqueue(c *call, op int32, body packet) {
	c.xid, c.op = l.c.xid.Add(1)&0x7fffffff, op
	l.calls = append(l.calls, c)
	l.out = append(l.out, append(packet{}.int(c.xid, op), body...).frame()...)
	select {
	case l.wake <- struct{}{}:
	default:
	}
}

// drop ends the wait for a notice. With the last notice of a path, the watch is removed
// at the server.
func (n *notice) drop() {
	l := n.l
	l.mu.Lock()
	defer l.mu.Unlock()
	left := l.watches[n.path]
	for i, other := range left {
		if other != n {
			continue
		}
		if left = append(left[:i:i], left[i+1:]...); len(left) > 0 {
			l.watches[n.path] = left
			return
		}
		delete(l.watches, n.path)
		const ofAnyKind = 3
		l.enqueue(&call{at: driver.Now(), done: make(chan struct{})}, opRemoveWatches, packet{}.text(n.path).int(ofAnyKind))
		return
	}
}

// write sends the requests, and a ping after each idle period.
func (l *link) write(idle time.Duration) {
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

func (l *link) read() {
	r := bufio.NewReader(l.conn)
	for {
		a, err := readFrame(r)
		if err == nil {
			err = l.take(a)
		}
		if err != nil {
			l.fail(err)
			return
		}
	}
}

// take passes an answer to its call, or an event to its notices.
func (l *link) take(a *answer) error {
	xid := a.int()
	a.long() // the last transaction that the server knows
	code := a.int()
	if a.bad {
		return errNonsense
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case xid == xidEvent:
		a.int() // what happened
		a.int() // the session's state
		path := a.text()
		if a.bad {
			return errNonsense
		}
		for _, n := range l.watches[path] {
			close(n.came)
		}
		delete(l.watches, path)
		return nil
	case xid == xidPing:
		l.pinged = driver.Instant{}
		return nil
	case xid < 0: // the answer to the credentials: see there
		return nil
	case len(l.calls) == 0 || l.calls[0].xid != xid:
		return errNonsense
	}
	c := l.calls[0]
	l.calls = l.calls[1:]
	l.answered = true
	if c.op == opClose && code == 0 {
		l.c.closed.Store(true)
	}
	l.c.st.pace.took(driver.Now().Sub(c.at))
	a.sent, a.l = c.at, l
	c.reply, c.err = a, codeError(code)
	close(c.done)
	return nil
}

// wait waits for the answer, until ctx ends or patience is over.
func (c *call) wait(ctx context.Context) error {
	select {
	case <-c.done:
		return c.err
	default:
	}
	late := time.NewTimer(patience)
	defer late.Stop()
	select {
	case <-c.done:
		return c.err
	case <-ctx.Done():
		return ctx.Err()
	case <-late.C:
		return errLate
	}
}
