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
	origin   origin // of a new session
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

// handshake resumes the session on a new connection, or requests a new session. It ends the
// client if the ensemble has ended the session.
func (c *client) handshake(conn net.Conn, server endpoint, limit time.Duration) (*serverConn, error) {
	c.mu.Lock()
	id, password, timeout := c.id, c.password, c.timeout
	c.mu.Unlock()
	hello := sessionInfo{timeout: timeout, id: id, password: password}
	since := driver.Now()
	got := make(chan sessionInfo, 1)
	c.st.bg.Go(func() { got <- c.st.o.greet(conn, hello) })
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
		if err := c.setSession(server, g, since); err != nil {
			got <- g
			c.st.abandonHandshake(conn, id, got)
			return nil, err
		}
	case id != 0 && g.id == 0:
		conn.Close()
		return nil, c.checkExpiry(server, limit)
	case id == 0 && g.id == 0:
		err = errExpiredAtOnce
	case g.id != id || id == 0:
		err = errProtocol
	case g.timeout < timeout:
		err = errSessionShortened
		c.finish(err)
	}
	if err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	c.st.preferred.Store(server)
	return newServerConn(c, conn, server, since, g), nil
}

// checkExpiry ends the client if server, which does not know the session, is a member of the ensemble.
// It returns why the session cannot be resumed there.
func (c *client) checkExpiry(server endpoint, limit time.Duration) error {
	o, err := c.st.identify(c.ctx, server, 2*limit+c.st.tlsRTT.Peak())
	if err != nil {
		return err
	}
	if err := c.st.admit(c.ctx, server, o); err != nil {
		return err
	}
	c.finish(zk.ErrSessionExpired)
	return zk.ErrSessionExpired
}

// setSession records the new session of a handshake, unless the server is no member of the ensemble
// or the client was closed meanwhile.
func (c *client) setSession(server endpoint, g sessionInfo, since driver.Instant) error {
	if err := c.st.admit(c.ctx, server, g.origin); err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ctx.Err() != nil {
		return errClosed
	}
	c.id, c.password, c.timeout, c.since, c.creator = g.id, g.password, g.timeout, since, server
	c.st.ensemble.clients.Store(c, nil)
	return nil
}

// greet asks for the session hello and logs in. For a new session it also reads the server's origin,
// in the same round trip. A server that resumes a session has shown that it is a member.
func (o *Options) greet(conn net.Conn, hello sessionInfo) sessionInfo {
	out := append(hello.request(), o.credentials()...)
	if hello.id == 0 {
		out = append(out, packet{}.int(xidOrigin, opExists).text(o.Prefix).flag(false).frame()...)
	}
	if _, err := conn.Write(out); err != nil {
		return sessionInfo{err: err}
	}
	g := readSessionInfo(conn)
	if g.err == nil && hello.id == 0 && g.id != 0 {
		g.origin, g.err = readOrigin(conn, g.id)
	}
	return g
}

func readOrigin(conn net.Conn, session int64) (origin, error) {
	for {
		a, err := readFrame(conn)
		if err != nil {
			return origin{}, err
		}
		xid := a.int()
		if xid == xidAuth {
			continue
		}
		a.long() // the last transaction that the server knows
		err = codeError(a.int())
		var prefix stat
		if err == nil {
			prefix.created, prefix.changed, prefix.ctime = a.long(), a.long(), a.long()
		}
		o := origin{identity: identityOf(prefix, err), process: processOf(session)}
		switch {
		case a.bad || xid != xidOrigin:
			return origin{}, errProtocol
		case errors.Is(err, zk.ErrSessionExpired):
			return origin{}, errExpiredAtOnce
		case o.identity == "":
			return origin{}, err
		case o.identity == hiddenPrefix:
			o.denial = err
		}
		return o, nil
	}
}

// processOf returns the origin.process of a session.
func processOf(session int64) int64 { return session >> 16 }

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
