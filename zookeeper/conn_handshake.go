package zookeeper

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"time"

	"github.com/go-zookeeper/zk"

	"github.com/interlock-go/lock/driver"
)

// sessionInfo is what client and server exchange in a handshake.
type sessionInfo struct {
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
func (g sessionInfo) request() []byte {
	return packet{}.int(0).long(0).int(int32(g.timeout.Milliseconds())).long(g.id).text(g.password).flag(false).frame()
}

// handshake resumes the session on a new connection, or requests a new session.
func (c *client) handshake(conn net.Conn, server endpoint, limit time.Duration) (*serverConn, error) {
	c.mu.Lock()
	id, password, timeout := c.id, c.password, c.timeout
	c.mu.Unlock()
	hello := sessionInfo{timeout: timeout, id: id, password: password}
	since := driver.Now()
	got := make(chan sessionInfo, 1)
	c.st.bg.Go(func() {
		if _, err := conn.Write(append(hello.request(), c.st.o.credentials()...)); err != nil {
			got <- sessionInfo{err: err}
			return
		}
		got <- readSessionInfo(conn)
	})
	late := time.NewTimer(limit)
	defer late.Stop()
	var g sessionInfo
	select {
	case g = <-got:
		if g.err != nil {
			return nil, errors.Join(explainClose(g.err), conn.Close())
		}
	case <-late.C:
		c.st.abandonHandshake(conn, id, got)
		return nil, fmt.Errorf("handshake timed out after %v: %w", limit, os.ErrDeadlineExceeded)
	case <-c.ctx.Done():
		c.st.abandonHandshake(conn, id, got)
		return nil, errClosed
	}
	c.st.rtt.Observe(driver.Now().Sub(since))
	var err error
	switch {
	case id == 0 && g.id != 0 && g.timeout > 0:
		if !c.setSession(g, since) {
			got <- g
			c.st.abandonHandshake(conn, id, got)
			return nil, errClosed
		}
	case id != 0 && g.id == 0:
		err = zk.ErrSessionExpired
	case id == 0 && g.id == 0:
		err = errExpiredAtOnce
	case g.id != id || id == 0:
		err = errProtocol
	case g.timeout < timeout:
		err = errSessionShortened
	}
	if err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	c.st.preferred.Store(server)
	return newServerConn(c, conn, server, since, g), nil
}

// setSession records the new session of a handshake. It returns false if the client was closed
// meanwhile.
func (c *client) setSession(g sessionInfo, since driver.Instant) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ctx.Err() != nil {
		return false
	}
	c.id, c.password, c.timeout, c.since = g.id, g.password, g.timeout, since
	return true
}

func readSessionInfo(conn net.Conn) (g sessionInfo) {
	a, err := readFrame(conn)
	if err != nil {
		return sessionInfo{err: err}
	}
	// Instead of a handshake, a server may send the header of a reply if the session has
	// expired meanwhile.
	if len(a.p) == 16 {
		return sessionInfo{err: errExpiredAtOnce}
	}
	a.int() // the version
	g.timeout = time.Duration(a.int()) * time.Millisecond
	g.id, g.password = a.long(), a.text()
	if a.bad || len(g.password) > 64 {
		g.err = errProtocol
	}
	return g
}

// abandonHandshake handles a handshake that nobody waits for any more. If it brings a new session,
// that is closed at once. Otherwise each attempt would leave a session at the servers
// until its timeout.
func (st *store) abandonHandshake(conn net.Conn, id int64, got <-chan sessionInfo) {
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

// credentials returns the request that authenticates the user. It is sent with the handshake
// of each connection. A wrong password shows only when a node requires a permission.
func (o *Options) credentials() []byte {
	if o.User == "" {
		return nil
	}
	return packet{}.int(xidAuth, opAuth, 0).text("digest").text(o.User + ":" + o.Password).frame()
}
