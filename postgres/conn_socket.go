package postgres

import (
	"errors"
	"net"
	"os"
	"sync"
	"time"
)

const (
	// readPollInterval is the longest time for which Read blocks without an answer, so that the
	// caller can check its ctx. A callback on ctx would cost more than everything else
	// that the client does for a statement.
	readPollInterval = 25 * time.Millisecond
	// watchDelay is how long after a statement the watcher starts to read.
	watchDelay = 5 * time.Millisecond
)

// conn is a session's connection. The sender of a statement reads the answer. While the
// session is idle a watcher reads, so that the end of the connection is noticed at once.
// The timers are changed as rarely as possible, since each change wakes a thread.
type conn struct {
	net.Conn
	addr           string // the address that was dialled
	writable       string // an SQL condition if the server was chosen by its state: see checkSuitable
	onAsyncMessage func() // called when data or an error arrives between statements; nil while pgconn uses the connection

	mu          sync.Mutex
	watcherDone sync.Cond   // signals that the watcher has stopped
	idleTimer   *time.Timer // calls watch
	timerArmed  bool        // idleTimer is running
	used        time.Time   // when the last statement ended
	until       time.Time   // Read's deadline
	busy        bool        // a statement is under way
	watched     bool        // the watcher is reading
	nonblocking bool        // Read returns only data that has arrived
	buffered    []byte      // what the watcher has read
	err         error       // the watcher's error
}

func newConn(socket net.Conn) *conn {
	c := &conn{Conn: socket}
	c.watcherDone.L = &c.mu
	return c
}

// takeOver takes the connection over from pgconn.
func (c *conn) takeOver(onAsyncMessage func()) {
	_ = c.SetDeadline(time.Time{})
	c.mu.Lock()
	defer c.mu.Unlock()
	c.onAsyncMessage, c.timerArmed = onAsyncMessage, true
	c.idleTimer = time.AfterFunc(watchDelay, c.watch)
}

// begin marks the start of a statement. If nonblocking, Read returns only data that has arrived.
func (c *conn) begin(nonblocking bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.busy, c.nonblocking = true, nonblocking
	if c.watched { // the watcher stops while the server works
		_ = c.SetReadDeadline(time.Unix(1, 0))
	}
}

// end marks the end of a statement.
func (c *conn) end() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.busy, c.used = false, time.Now()
	if !c.timerArmed {
		c.timerArmed = true
		c.idleTimer.Reset(watchDelay)
	}
}

// watch reads until something comes, or a statement begins.
func (c *conn) watch() {
	c.mu.Lock()
	early := watchDelay - time.Since(c.used)
	if c.timerArmed = !c.busy && early > 0; c.timerArmed {
		c.idleTimer.Reset(early)
	}
	if c.timerArmed || c.busy || c.watched {
		c.mu.Unlock()
		return
	}
	if len(c.buffered) == 0 && c.err == nil {
		c.watched, c.until = true, time.Time{}
		_ = c.SetReadDeadline(c.until)
		c.mu.Unlock()
		buf := make([]byte, 512)
		n, err := c.Conn.Read(buf)
		c.mu.Lock()
		c.watched = false
		c.buffered = buf[:n]
		if !errors.Is(err, os.ErrDeadlineExceeded) {
			c.err = err
		}
		c.watcherDone.Broadcast()
	}
	pending := !c.busy && (len(c.buffered) > 0 || c.err != nil)
	c.mu.Unlock()
	if pending {
		c.onAsyncMessage()
	}
}

// Read returns os.ErrDeadlineExceeded if nothing arrives for a moment. It can then be
// called again.
func (c *conn) Read(p []byte) (int, error) {
	c.mu.Lock()
	for c.watched {
		c.watcherDone.Wait()
	}
	n, err := copy(p, c.buffered), c.err
	c.buffered = c.buffered[n:]
	wait := n == 0 && err == nil && !c.nonblocking
	if now := time.Now(); wait && c.onAsyncMessage != nil && c.until.Sub(now) < readPollInterval/2 {
		c.until = now.Add(readPollInterval)
		_ = c.SetReadDeadline(c.until)
	}
	c.mu.Unlock()
	switch {
	case wait:
		return c.Conn.Read(p)
	case n > 0:
		return n, nil
	case err != nil:
		return 0, err
	}
	return 0, os.ErrDeadlineExceeded
}
