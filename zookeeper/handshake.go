package zookeeper

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"syscall"
	"time"

	"github.com/go-zookeeper/zk"

	"github.com/interlock-go/lock/driver"
)

// dial connects to a server.
func (c *client) dial(ctx context.Context, server endpoint, limit time.Duration) (net.Conn, error) {
	began := time.Now()
	conn, err := (&net.Dialer{Timeout: limit}).DialContext(ctx, "tcp", server.addr)
	if err != nil {
		return nil, hungUp(err)
	}
	c.st.pace.took(time.Since(began))
	config := c.st.o.TLS
	if config == nil {
		return conn, nil
	}
	if config.ServerName == "" {
		config = config.Clone()
		config.ServerName, _, _ = net.SplitHostPort(server.name)
	}
	shaking, done := context.WithTimeout(ctx, c.st.tlsTimeout(max(limit, c.patience(0))))
	defer done()
	secured := tls.Client(conn, config)
	shaken := make(chan error, 1)
	go func() { shaken <- secured.HandshakeContext(shaking) }() // a callback in config may hang
	select {
	case err = <-shaken:
	case <-shaking.Done():
		err = fmt.Errorf("TLS handshake: %w", shaking.Err())
	}
	if err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	c.st.tlsPace.took(time.Since(began))
	return secured, nil
}

// tlsTimeout returns the timeout of a TLS handshake, which takes longer than a request.
func (st *store) tlsTimeout(limit time.Duration) time.Duration {
	if len(st.resolver.endpoints()) == 1 { // there is no other server to try
		return patience
	}
	return min(max(limit, 2*time.Duration(st.tlsPace.Load())), patience)
}

var errExpiredAtOnce = fmt.Errorf("the server was busy until the session had ended: %w", os.ErrDeadlineExceeded)

// greeting is a server's first answer on a connection.
type greeting struct {
	timeout  time.Duration
	id       int64
	password string
	err      error
}

// request returns the first message of a connection, which asks for the session g.
//
// The client claims to have seen no transaction yet. So a server that lags accepts it
// too, and one that lost its data reports the session as unknown. If a read must see a
// certain node, a transaction goes before it.
func (g greeting) request() []byte {
	return packet{}.int(0).long(0).int(int32(g.timeout.Milliseconds())).long(g.id).text(g.password).flag(false).frame()
}

// greet resumes the session on a new connection, or requests a new session.
func (c *client) greet(conn net.Conn, server endpoint, limit time.Duration) (*link, error) {
	c.mu.Lock()
	id, password, timeout := c.id, c.password, c.timeout
	c.mu.Unlock()
	hello := greeting{timeout: timeout, id: id, password: password}
	since := driver.Now()
	got := make(chan greeting, 1)
	c.st.bg.Go(func() {
		if _, err := conn.Write(append(hello.request(), c.st.o.credentials()...)); err != nil {
			got <- greeting{err: err}
			return
		}
		got <- readGreeting(conn)
	})
	late := time.NewTimer(limit)
	defer late.Stop()
	var g greeting
	select {
	case g = <-got:
		if g.err != nil {
			return nil, errors.Join(hungUp(g.err), conn.Close())
		}
	case <-late.C:
		c.st.giveUp(conn, id, got)
		return nil, fmt.Errorf("no greeting within %v: %w", limit, os.ErrDeadlineExceeded)
	case <-c.ctx.Done():
		c.st.giveUp(conn, id, got)
		return nil, errClosed
	}
	c.st.pace.took(driver.Now().Sub(since))
	var err error
	switch {
	case id == 0 && g.id != 0 && g.timeout > 0:
		if !c.begun(g, since) {
			got <- g
			c.st.giveUp(conn, id, got)
			return nil, errClosed
		}
	case id != 0 && g.id == 0:
		err = zk.ErrSessionExpired
	case id == 0 && g.id == 0:
		err = errExpiredAtOnce
	case g.id != id || id == 0:
		err = errNonsense
	case g.timeout < timeout:
		err = errShorter
	}
	if err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	c.st.resolver.prefer(server)
	return newLink(c, conn, server, since, g), nil
}

// begun records the new session of a greeting. It returns false if the client was closed
// meanwhile.
func (c *client) begun(g greeting, since driver.Instant) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ctx.Err() != nil {
		return false
	}
	c.id, c.password, c.timeout, c.since = g.id, g.password, g.timeout, since
	return true
}

func readGreeting(conn net.Conn) (g greeting) {
	a, err := readFrame(conn)
	if err != nil {
		return greeting{err: err}
	}
	// Instead of a greeting, a server may send the header of a reply if the session has
	// expired meanwhile.
	if len(a.p) == 16 {
		return greeting{err: errExpiredAtOnce}
	}
	a.int() // the version
	g.timeout = time.Duration(a.int()) * time.Millisecond
	g.id, g.password = a.long(), a.text()
	if a.bad || len(g.password) > 64 {
		g.err = errNonsense
	}
	return g
}

// hungUp adds to the error of a connection that the server closed at once why it may do so.
func hungUp(err error) error {
	if errors.Is(err, io.EOF) || errors.Is(err, syscall.EPIPE) || errors.Is(err, syscall.ECONNRESET) {
		return fmt.Errorf("the server closed the connection without a greeting: it is starting, or this host has too many connections (maxClientCnxns), or its port is for TLS (zookeepers://): %w", err)
	}
	return err
}

// giveUp handles a greeting that nobody waits for any more. If it brings a new session,
// that is closed at once. Otherwise each attempt would leave a session at the servers
// until its timeout.
func (st *store) giveUp(conn net.Conn, id int64, got <-chan greeting) {
	if id != 0 {
		conn.Close()
		return
	}
	st.bg.Go(func() {
		defer conn.Close()
		defer context.AfterFunc(st.life, func() { conn.Close() })()
		_ = conn.SetDeadline(time.Now().Add(time.Minute))
		if g := <-got; g.err == nil && g.id != 0 {
			if _, err := conn.Write(packet{}.int(1, opClose).frame()); err == nil {
				_, _ = readFrame(conn)
			}
		}
	})
}

// credentials returns the request that authenticates the user. It is sent with the greeting
// of each connection. A wrong password shows only when a node requires a permission.
func (o *Options) credentials() []byte {
	if o.User == "" {
		return nil
	}
	return packet{}.int(xidAuth, opAuth, 0).text("digest").text(o.User + ":" + o.Password).frame()
}
