package dialer

import (
	"net"
	"slices"
	"sync/atomic"
	"syscall"
	"time"
)

// silenceLimit is how long a request must have gone unanswered when its connection is closed,
// for its address to count as silent. A client's goodbye is closed at once.
const silenceLimit = 500 * time.Millisecond

// conn is a connection that a Dialer made.
type conn struct {
	net.Conn
	dialer *Dialer
	name   string    // host:port, as configured
	host   *host     // nil for an IP address, and for a name that the user's Dial resolves
	addr   string    // as in host.addrs
	state  *address  // of addr; nil without a host
	dialed time.Time // when the dial began
	opened time.Time

	heard   atomic.Int64 // when the server last sent something, counted from dialed; 0 if it has not
	waiting atomic.Int64 // since when a write is unanswered, counted from opened; 0 if none is
}

func (c *conn) Write(p []byte) (int, error) {
	if c.waiting.Load() == 0 {
		c.waiting.Store(max(int64(time.Since(c.opened)), 1))
	}
	return c.Conn.Write(p)
}

func (c *conn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if n > 0 {
		c.noteRead()
		c.waiting.Store(0)
	}
	return n, err
}

// heardAt returns when the server last sent something, or zero.
func (c *conn) heardAt() time.Time {
	if heard := c.heard.Load(); heard != 0 {
		return c.dialed.Add(time.Duration(heard))
	}
	return time.Time{}
}

// isOverdue reports whether a request has gone unanswered for silenceLimit.
func (c *conn) isOverdue() bool {
	waiting := time.Duration(c.waiting.Load())
	return waiting > 0 && time.Since(c.opened)-waiting >= silenceLimit
}

// Close also puts the address last if the server was silent, so no store has to report a timeout.
func (c *conn) Close() error {
	silent := c.heard.Load() == 0 || c.isOverdue()
	d := c.dialer
	d.mu.Lock()
	if _, open := d.conns[c]; open && c.host != nil {
		c.state.conns--
		if c.state.remembered {
			c.state.closed = time.Now()
		}
		if silent {
			c.host.avoid(c.addr)
		}
	}
	delete(d.conns, c)
	d.mu.Unlock()
	return c.Conn.Close()
}

// NetConn returns the connection that c wraps, as tls.Conn does.
func (c *conn) NetConn() net.Conn { return c.Conn }

// moved reports whether the name has left the address. Dialer.mu is held.
func (c *conn) moved() bool { return c.host != nil && c.state.left }

// socket is a conn whose descriptor clients can check for a close by the server.
type socket struct {
	*conn
	raw syscall.Conn
}

func (s socket) SyscallConn() (syscall.RawConn, error) { return s.raw.SyscallConn() }

func (c *conn) withSocket() net.Conn {
	if raw, ok := c.Conn.(syscall.Conn); ok {
		return socket{c, raw}
	}
	return c
}

// unwrap finds the conn below TLS and other wrappers with a method NetConn, or returns nil.
func unwrap(c net.Conn) *conn {
	for {
		switch v := c.(type) {
		case *conn:
			return v
		case socket:
			return v.conn
		case interface{ NetConn() net.Conn }:
			c = v.NetConn()
		default:
			return nil
		}
	}
}

// Made reports whether a Dialer made c.
func Made(c net.Conn) bool { return unwrap(c) != nil }

// HeardAt returns when the server last sent something on c, or when c was opened if it has not.
func HeardAt(c net.Conn) time.Time {
	own := unwrap(c)
	switch {
	case own == nil:
		return time.Time{}
	case own.heard.Load() == 0:
		return own.opened
	}
	return own.heardAt()
}

// Moved reports whether the name that c was dialed by has left the address of c.
func Moved(c net.Conn) bool { return check(c, (*conn).moved) }

// Absent reports whether the last answer lacks the address of c. If the name has left it, Moved
// says so about LeaveAfter later.
func Absent(c net.Conn) bool {
	return check(c, func(c *conn) bool { return c.host != nil && !slices.Contains(c.host.addrs, c.addr) })
}

func check(c net.Conn, condition func(*conn) bool) bool {
	own := unwrap(c)
	if own == nil {
		return false
	}
	own.dialer.mu.Lock()
	defer own.dialer.mu.Unlock()
	return condition(own)
}

// Avoid puts the address of c last. Call it if that server answers but cannot serve.
func Avoid(c net.Conn) {
	if own := unwrap(c); own != nil {
		own.dialer.mu.Lock()
		defer own.dialer.mu.Unlock()
		own.host.avoid(own.addr)
	}
}
