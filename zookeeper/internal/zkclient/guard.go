package zkclient

import (
	"bufio"
	"net"
	"sync"
	"time"

	"github.com/go-zookeeper/zk"

	"github.com/interlock-go/lock/zookeeper/internal/wire"
)

// go-zookeeper, "the library" in this package, does not run the session, because zk.Conn fails over too
// slowly. With a session timeout of 6 s, it left a frozen server after 4.0 s, where a Session takes 1.7 s.
// It also blocked for 40 s in a handshake, and reported a committed Multi as failed.

// guard is the net.Conn between a zk.Conn and its serverConn. Each has its own zk.Conn, so
// the library never reconnects, replays a request or starts another session. The guard
// also keeps from it:
//   - malformed replies, since it believes every length;
//   - deadlines and pings, since the serverConn decides when a server is too slow;
//   - watches, since it cannot remove them;
//   - the end of the session, which may have to outlive the connection.
type guard struct {
	net.Conn // for the addresses
	sc       *serverConn
	in       *bufio.Reader
	unread   []byte // validated, and not yet read by the library
	greeted  bool   // the library has written its connect request

	closing chan struct{} // closed once the library is shutting down
	once    sync.Once
}

// startLibrary returns a zk.Conn that runs on the serverConn until that breaks.
func (sc *serverConn) startLibrary(hello sessionInfo) *zk.Conn {
	g := &guard{Conn: sc.conn, sc: sc, in: bufio.NewReader(sc.conn), closing: make(chan struct{})}
	g.unread = wire.Packet{}.Int(0, int32(hello.timeout.Milliseconds())).Long(hello.id).Text(hello.password).Frame()
	dial := func(string, string, time.Duration) (net.Conn, error) { return g, nil }
	conn, _, _ := zk.Connect([]string{sc.server.Addr}, hello.timeout, // only a HostProvider can make it fail
		zk.WithDialer(dial), zk.WithHostProvider(oneHost{}), zk.WithLogger(silent{}), zk.WithLogInfo(false))
	sc.session.client.tasks.Go(func() {
		<-sc.ctx.Done()
		conn.Close()
		_ = g.Close()
	})
	return conn
}

// Write takes one whole frame, and never blocks.
func (g *guard) Write(frame []byte) (int, error) {
	request := wire.Decoder{Rest: frame[4:]}
	switch xid, op := request.Int(), request.Int(); {
	case !g.greeted:
		g.greeted = true
	case op == wire.OpClose:
		_ = g.Close()
	case op != wire.OpPing:
		g.sc.forward(xid, op, request.Rest)
	}
	return len(frame), nil
}

// Read reports an error only once the library is shutting down, or it would dial again.
func (g *guard) Read(p []byte) (int, error) {
	for len(g.unread) == 0 {
		d, err := wire.ReadFrame(g.in)
		if err == nil {
			g.unread, err = g.sc.dispatch(d)
		}
		if err != nil {
			g.sc.fail(err)
			<-g.closing
			return 0, err
		}
	}
	n := copy(p, g.unread)
	g.unread = g.unread[n:]
	return n, nil
}

func (g *guard) Close() error {
	g.sc.fail(errClosed)
	g.once.Do(func() { close(g.closing) })
	return nil
}

func (*guard) SetReadDeadline(time.Time) error  { return nil }
func (*guard) SetWriteDeadline(time.Time) error { return nil }

// oneHost is the zk.HostProvider of a connection that is already open.
type oneHost struct{}

func (oneHost) Init([]string) error  { return nil }
func (oneHost) Len() int             { return 1 }
func (oneHost) Next() (string, bool) { return "", false }
func (oneHost) Connected()           {}

// silent is a zk.Logger that prints nothing.
type silent struct{}

func (silent) Printf(string, ...any) {}
