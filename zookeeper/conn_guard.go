package zookeeper

import (
	"bufio"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/go-zookeeper/zk"
)

// guard is the net.Conn between a zk.Conn and its serverConn. Each has its own zk.Conn, so
// the library never reconnects, replays a request or starts another session. The guard
// also keeps from it:
//   - malformed replies, since it believes every length;
//   - deadlines and pings, since the serverConn decides when a server is too slow;
//   - watches, since it cannot remove them;
//   - the end of the session, which may have to outlive the connection.
type guard struct {
	net.Conn // for the addresses
	l        *serverConn
	in       *bufio.Reader
	unread   []byte // validated, and not yet read by the library
	greeted  bool   // the library has written its connect request

	closing chan struct{} // closed once the library is shutting down
	once    sync.Once
}

// startLibrary returns a zk.Conn that runs on the serverConn until that breaks.
func (l *serverConn) startLibrary(hello sessionInfo) *zk.Conn {
	g := &guard{Conn: l.conn, l: l, in: bufio.NewReader(l.conn), closing: make(chan struct{})}
	g.unread = packet{}.int(0, int32(hello.timeout.Milliseconds())).long(hello.id).text(hello.password).frame()
	dial := func(string, string, time.Duration) (net.Conn, error) { return g, nil }
	conn, _, _ := zk.Connect([]string{l.server.addr}, hello.timeout, // only a HostProvider can make it fail
		zk.WithDialer(dial), zk.WithHostProvider(oneHost{}), zk.WithLogger(silent{}), zk.WithLogInfo(false))
	l.c.st.bg.Go(func() {
		<-l.ctx.Done()
		conn.Close()
		_ = g.Close()
	})
	return conn
}

// Write takes one whole frame, and never blocks.
func (g *guard) Write(frame []byte) (int, error) {
	request := decoder{p: frame[4:]}
	switch xid, op := request.int(), request.int(); {
	case !g.greeted:
		g.greeted = true
	case op == opClose:
		_ = g.Close()
	case op != opPing:
		g.l.forward(xid, op, request.p)
	}
	return len(frame), nil
}

// Read reports an error only once the library is shutting down, or it would dial again.
func (g *guard) Read(p []byte) (int, error) {
	for len(g.unread) == 0 {
		a, err := readFrame(g.in)
		if err == nil {
			g.unread, err = g.l.dispatch(a)
		}
		if err != nil {
			g.l.fail(err)
			<-g.closing
			return 0, err
		}
	}
	n := copy(p, g.unread)
	g.unread = g.unread[n:]
	return n, nil
}

func (g *guard) Close() error {
	g.l.fail(errClosed)
	g.once.Do(func() { close(g.closing) })
	return nil
}

func (*guard) SetReadDeadline(time.Time) error  { return nil }
func (*guard) SetWriteDeadline(time.Time) error { return nil }

// validate checks the body of a successful reply to op. It returns the body for the
// library, and the code of the first operation of a transaction that failed.
func (a *decoder) validate(op int32) (body []byte, code int32) {
	body = a.p
	switch op {
	case opSync:
		a.skipString()
	case opCreate2:
		a.skipString()
		a.take(statSize)
	case opGetACL:
		for n := uint32(a.int()); n > 0 && !a.bad; n-- {
			a.int() // the permissions, before the scheme and the ID
			a.skipString()
			a.skipString()
		}
		a.take(statSize)
	case opExists:
		a.take(statSize)
	case opGetData:
		a.text()
		a.take(statSize)
	case opChildren:
		for n := uint32(a.int()); n > 0 && !a.bad; n-- {
			a.skipString()
		}
		a.take(statSize)
	case opMulti:
		return a.validateMulti()
	}
	return body, 0
}

func (a *decoder) validateMulti() (body packet, code int32) {
	body = slices.Grow(body, len(a.p))
	for !a.bad {
		kind, extra := a.int(), 0
		rest := a.p
		done := a.flag()
		a.int()
		switch {
		case done:
			return append(body.int(kind), rest...), code
		case kind == opError:
			if c := a.int(); code == 0 {
				code = c
			}
		case kind == opCreate:
			a.skipString()
		case kind == opCreate2, kind == opContainer, kind == opCreateTTL: // the library cannot read these
			a.skipString()
			kind, extra = opCreate, statSize
		case kind == opSetData:
			a.take(statSize)
		case kind != opCheck && kind != opDelete:
			a.take(-1)
		}
		body = append(body.int(kind), rest[:len(rest)-len(a.p)]...)
		a.take(extra)
	}
	return nil, 0
}

// oneHost is the zk.HostProvider of a connection that is already open.
type oneHost struct{}

func (oneHost) Init([]string) error  { return nil }
func (oneHost) Len() int             { return 1 }
func (oneHost) Next() (string, bool) { return "", false }
func (oneHost) Connected()           {}

// silent is a zk.Logger that prints nothing.
type silent struct{}

func (silent) Printf(string, ...any) {}
