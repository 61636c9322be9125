package pgconnect

import (
	"cmp"
	"context"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/interlock-go/lock/internal/storekit/dialer"
)

// addressTimeout limits a Connector's login at one of several addresses, and the silence of the only
// one, if connect_timeout is not set.
const addressTimeout = 5 * time.Second

// ErrSkipped is the error for an address that is left out on purpose.
var ErrSkipped = errors.New("address skipped")

// Connector logs in at the first suitable server: one that meets target_session_attrs, or else the
// primary if there are several. It is safe for concurrent use.
type Connector struct {
	*transport
	config func(context.Context) (*pgconn.Config, error)
	opened atomic.Bool

	mu       sync.Mutex
	lastAddr string   // the address of the last connection, if there are several
	addrs    []string // of all servers, as of the last lookup
}

// Options are the settings of one connection. All are optional.
type Options struct {
	ApplicationName string // unless the user has set one
	KeepAlive       net.KeepAliveConfig
	OnlyAddr        string                                 // if set, the only address to try
	FormerAddr      string                                 // if set, it is dialled instead of each address, and its server need not be suitable
	AnyServer       bool                                   // the server need not be suitable
	AllowCancel     bool                                   // for statements that may wait for long: see errNoCancel
	OnNotice        pgconn.NoticeHandler                   // replaces the user's
	OnDial          func(addr string)                      // called before each attempt
	OnLogin         func(addr string)                      // called after a login, even at an unsuitable server
	Validate        func(context.Context, Candidate) error // after an error the next server is tried
}

func (o Options) needsSuitable() bool { return o.FormerAddr == "" && !o.AnyServer }

// Candidate is a connection to a suitable server.
type Candidate struct {
	Conn   *pgconn.PgConn
	Socket net.Conn // the dialer's, below TLS
	Addr   string   // the address that was dialled
	// Writable is an SQL condition, starting with AND, with which a later statement checks that the
	// server is still writable. It is empty if the server is read-only, or if any server is suitable.
	Writable string
}

// New returns a Connector, which must be closed. config returns a new value for each login.
func New(config func(context.Context) (*pgconn.Config, error)) *Connector {
	return &Connector{transport: newTransport(), config: config}
}

// Dialer returns the dialer of all connections.
func (c *Connector) Dialer() *dialer.Dialer { return c.dialer }

// MarkOpened tells c that the store has opened, so that a slow DNS lookup no longer delays other hosts.
func (c *Connector) MarkOpened() { c.opened.Store(true) }

// Close stops the dialer's background work. It leaves the connections open.
func (c *Connector) Close() { c.dialer.Close() }

// Addrs returns the addresses of all servers, as of the last login or Resolve. The caller must not change them.
func (c *Connector) Addrs() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.addrs
}

// Resolve looks the hosts up again, for Addrs.
func (c *Connector) Resolve(ctx context.Context) {
	if config, err := c.config(ctx); err == nil {
		c.resolve(ctx, config)
	}
}

// resolve makes config use the dialer, and looks up its hosts.
func (c *Connector) resolve(ctx context.Context, config *pgconn.Config) ([]server, dnsAnswers) {
	servers := serversOf(config)
	userLookup := config.LookupFunc
	c.useDialer(config)
	answers := c.lookUpAll(ctx, servers, userLookup)
	if ctx.Err() == nil {
		c.mu.Lock()
		c.addrs = answers.addresses(servers)
		c.mu.Unlock()
	}
	return servers, answers
}

// TryFirst makes Connect begin with addr. With "" it tries the servers in order.
func (c *Connector) TryFirst(addr string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.lastAddr = addr
}

// Connect first tries the last suitable server, which avoids waiting for silent servers that are listed
// before it. If that fails, it tries all servers in order.
func (c *Connector) Connect(ctx context.Context, o Options) (*pgconn.PgConn, error) {
	c.mu.Lock()
	last := c.lastAddr
	c.mu.Unlock()
	if last != "" && o.OnlyAddr == "" {
		again := o
		again.OnlyAddr = last
		if conn, err := c.ConnectInOrder(ctx, again); err == nil {
			return conn, nil
		}
	}
	conn, err := c.ConnectInOrder(ctx, o)
	return conn, loginError(err)
}

// ConnectInOrder tries the servers as a new process would. Its error lists all attempts.
func (c *Connector) ConnectInOrder(ctx context.Context, o Options) (*pgconn.PgConn, error) {
	config, err := c.config(ctx)
	if err != nil {
		return nil, err
	}
	loadSystemCAs(ctx, config)
	config.OnNotice = o.OnNotice
	if config.RuntimeParams["application_name"] == "" {
		config.RuntimeParams["application_name"] = o.ApplicationName
	}
	config.DialFunc = withKeepAlive(config.DialFunc, o.KeepAlive)
	servers, answers := c.resolve(ctx, config)
	addresses := answers.countAddresses(servers)
	config.LookupFunc = answers.lookup
	switch end, hasDeadline := ctx.Deadline(); {
	case hasDeadline && addresses > 1: // a silent server must leave time for the next
		perAddress := time.Until(end) / time.Duration(addresses)
		config.ConnectTimeout = max(min(cmp.Or(config.ConnectTimeout, addressTimeout), perAddress), time.Millisecond)
	case config.ConnectTimeout != 0:
	case addresses > 1 && o.OnlyAddr == "":
		config.ConnectTimeout = addressTimeout
	default:
		var cancel context.CancelFunc
		ctx, cancel = untilSilent(ctx, config)
		defer cancel()
	}

	l := &login{Options: o, dial: config.DialFunc, suitable: config.ValidateConnect}
	if l.suitable == nil && len(servers) > 1 {
		l.suitable = pgconn.ValidateConnectTargetSessionAttrsPrimary
	}
	config.DialFunc = splitDial(l.dialServer, l.dialCancel)
	config.ValidateConnect = l.validate
	conn, err := logIn(ctx, config, func(ctx context.Context) (*pgconn.PgConn, error) { return pgconn.ConnectConfig(ctx, config) })
	c.updateLastAddr(l, addresses, err)
	return conn, err
}

// updateLastAddr records which address Connect tries first, after a login that returned err.
func (c *Connector) updateLastAddr(l *login, addresses int, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case !l.needsSuitable():
	case err == nil && addresses > 1:
		c.lastAddr = l.current.Addr
	case err == nil, l.OnlyAddr != "":
		c.lastAddr = ""
	}
}

func withKeepAlive(dial pgconn.DialFunc, keepAlive net.KeepAliveConfig) pgconn.DialFunc {
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := dial(ctx, network, addr)
		if tcp, ok := conn.(*net.TCPConn); ok && err == nil {
			_ = tcp.SetKeepAliveConfig(keepAlive)
		}
		return conn, err
	}
}

// login is the state of one ConnectInOrder. pgx calls its methods for each address that it tries.
type login struct {
	Options
	dial     pgconn.DialFunc
	suitable pgconn.ValidateConnectFunc // nil if any server will do
	current  Candidate
}

func (l *login) dialServer(ctx context.Context, network, addr string) (net.Conn, error) {
	if l.OnlyAddr != "" && l.OnlyAddr != addr {
		return nil, ErrSkipped
	}
	addr = cmp.Or(l.FormerAddr, addr)
	if l.OnDial != nil {
		l.OnDial(addr)
	}
	socket, err := l.dial(ctx, network, addr)
	l.current = Candidate{Socket: socket, Addr: addr}
	return socket, err
}

func (l *login) dialCancel(ctx context.Context, network, addr string) (net.Conn, error) {
	if !l.AllowCancel {
		return nil, errNoCancel
	}
	return l.dial(ctx, network, addr)
}

func (l *login) validate(ctx context.Context, conn *pgconn.PgConn) error {
	l.current.Conn = conn
	if l.OnLogin != nil {
		l.OnLogin(l.current.Addr)
	}
	if l.suitable != nil && l.needsSuitable() {
		writable, err := checkSuitable(ctx, conn, l.suitable)
		if err != nil && !errors.As(err, new(*pgconn.NotPreferredError)) { // prefer-standby returns that for a primary
			return err
		}
		l.current.Writable = writable
	}
	if l.Validate == nil {
		return nil
	}
	return l.Validate(ctx, l.current)
}
