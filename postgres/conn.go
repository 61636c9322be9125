package postgres

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/storekit/errclass"
)

// requestTimeout limits connecting to an address if connect_timeout is not set.
const requestTimeout = 5 * time.Second

// connect opens a session, which the server ends after a silence of ttl. It is also the
// reconnect: a broken session is never resumed, and the pool calls connect for the next claim.
func (st *store) connect(ctx context.Context, ttl time.Duration) (*session, error) {
	older := st.pool.all()
	s, err := st.dialSession(ctx, ttl, "")
	if err == nil && s.pooled {
		s, err = st.configurePooled(ctx, s)
	}
	if err != nil {
		return nil, classifyConnectError(ctx, err)
	}
	if !st.opened {
		if err := s.preflight(ctx); err != nil {
			_ = s.conn.Close()
			return nil, classifyConnectError(ctx, err)
		}
	}
	if st.caps.idleTimeout && !s.caps.idleTimeout || s.caps.fencing < st.caps.fencing {
		_ = s.conn.Close()
		return nil, fmt.Errorf("%w: the server's guarantees are weaker than at Open: check idle_session_timeout, fsync and access to the WAL functions", driver.ErrUnsupported)
	}
	if st.opened {
		st.pool.measureRoom(ctx, s.pg, s.pooled)
	}
	hijacked, err := s.pg.Hijack() // session_reader.go says why
	if err != nil {
		_ = s.conn.Close()
		return nil, classifyError(err)
	}
	_ = s.conn.SetDeadline(time.Time{})
	s.writer, s.out = hijacked.Conn, s.newExchange()
	stopUnlessOn(s.server, older)
	st.observeServer(s.server, s.timeline)
	go s.readLoop(hijacked.Frontend)
	go s.keepAliveLoop()
	return s.session, nil
}

// dialSession returns a session with the first suitable server, or with the one at the address
// only. Behind a pooler the session is not configured yet: if the pooler shares its server
// connections, other clients would inherit the settings.
func (st *store) dialSession(ctx context.Context, ttl time.Duration, only string) (*pendingSession, error) {
	mark := rand.Text()
	s := &pendingSession{session: &session{
		st: st, ttl: ttl, mark: mark, quota: initialQuota, prepared: make(map[string]bool), locks: make(map[int64]*claimState),
		sender: make(chan struct{}, 1), done: make(chan struct{}), terminated: make(chan struct{}),
	}}
	var refused error
	_, err := st.dial(ctx, dialOptions{ttl: ttl, only: only, onConn: func(w *conn) { s.conn = w }, validate: func(ctx context.Context, c *pgconn.PgConn) error {
		s.pg = c
		refused = s.handshake(ctx)
		if refused == nil && !s.pooled {
			refused = s.configure(ctx)
		}
		return refused
	}})
	switch {
	case err == nil:
		return s, nil
	case refused != nil && (errors.Is(err, driver.ErrUnsupported) || errors.Is(err, errReplica)):
		return nil, refused // without pgx's long prefix
	}
	return nil, err
}

// dialOptions has the parameters of dial. Only ttl is required.
type dialOptions struct {
	ttl       time.Duration
	only      string                           // if set, the only address to try
	notice    pgconn.NoticeHandler             // receives the server's notices
	onAttempt func(addr string, loggedIn bool) // called before each dial, and again after a login
	onConn    func(*conn)                      // called for each connection that is tried
	validate  pgconn.ValidateConnectFunc       // an error makes dial try the next server
}

// dial connects to the first suitable server. If there are several it first tries the last
// suitable one, since a silent server costs time.
func (st *store) dial(ctx context.Context, d dialOptions) (*pgconn.PgConn, error) {
	st.mu.Lock()
	last := st.lastAddr
	st.mu.Unlock()
	if last != "" && d.only == "" {
		again := d
		again.only = last
		if pg, err := st.dialOnce(ctx, again); err == nil {
			return pg, nil
		}
	}
	pg, err := st.dialOnce(ctx, d)
	return pg, errclass.PostgresLogin(err, errAddrSkipped)
}

func (st *store) dialOnce(ctx context.Context, d dialOptions) (*pgconn.PgConn, error) {
	config, err := st.config(ctx)
	if err != nil {
		return nil, err
	}
	config.OnNotice = d.notice
	if config.RuntimeParams["application_name"] == "" {
		config.RuntimeParams["application_name"] = applicationName(d.ttl)
	}
	servers, addresses := st.resolveHosts(ctx, config)
	primary := config.ValidateConnect
	if primary == nil && servers > 1 {
		primary = pgconn.ValidateConnectTargetSessionAttrsPrimary
	}
	var dialed string
	var current *conn
	config.ValidateConnect = func(ctx context.Context, c *pgconn.PgConn) error {
		if d.onAttempt != nil {
			d.onAttempt(dialed, true)
		}
		if primary != nil {
			var is *pgconn.NotPreferredError // prefer-standby returns it for a primary
			var err error
			if current.writable, err = checkSuitable(ctx, c, primary); err != nil && !errors.As(err, &is) {
				return err
			}
		}
		if d.validate == nil {
			return nil
		}
		return d.validate(ctx, c)
	}
	dial := config.DialFunc
	config.DialFunc = func(ctx context.Context, network, at string) (net.Conn, error) {
		if ctx.Value(sessionDialKey{}) == nil { // a cancel request
			if d.notice == nil {
				return nil, errNoCancel
			}
			return st.dialer.Dial(ctx, network, at, dial, d.ttl)
		}
		if d.only != "" && d.only != at {
			return nil, errAddrSkipped
		}
		if d.onAttempt != nil {
			d.onAttempt(at, false)
		}
		c, err := st.dialer.Dial(ctx, network, at, dial, d.ttl)
		if err != nil {
			return nil, err
		}
		dialed, current = at, newConn(c)
		current.addr = at
		if d.onConn != nil {
			d.onConn(current)
		}
		return current, nil
	}
	pg, err := pgconn.ConnectConfig(context.WithValue(ctx, sessionDialKey{}, true), config)
	st.mu.Lock()
	defer st.mu.Unlock()
	switch {
	case err == nil && addresses > 1:
		st.lastAddr = dialed
	case err == nil, d.only != "":
		st.lastAddr = ""
	}
	return pg, err
}

// sessionDialKey marks the ctx of a dial for a session. pgx uses the same function at any time to
// dial for a cancel request.
type sessionDialKey struct{}

// errNoCancel is the error for a cancel request. PgBouncer can break down from one (its issue
// 801), and an overloaded server would cause many. Only the wait for a standby has to be
// cancelled: the other statements that pgx sends are short.
var errNoCancel = errors.New("cancel requests are disabled")

// errAddrSkipped is the error for an address that dial must not try.
var errAddrSkipped = errors.New("address skipped")

// resolveHosts looks up the hosts, and divides the time until ctx ends between their addresses, so
// that a silent server leaves time for the next. It returns the number of servers in the
// configuration, and of their addresses.
func (st *store) resolveHosts(ctx context.Context, config *pgconn.Config) (servers, addresses int) {
	named := map[pgconn.FallbackConfig]bool{{Host: config.Host, Port: config.Port}: true}
	for _, f := range config.Fallbacks { // these include the same server without TLS
		named[pgconn.FallbackConfig{Host: f.Host, Port: f.Port}] = true
	}
	var hosts []string
	for server := range named {
		if network, _ := pgconn.NetworkAddress(server.Host, server.Port); network == "tcp" && !slices.Contains(hosts, server.Host) {
			hosts = append(hosts, server.Host)
		}
	}
	answers := st.dialer.lookUpAll(ctx, config.LookupFunc, hosts, st.opened)
	config.LookupFunc = func(_ context.Context, host string) ([]string, error) { return answers[host].addrs, answers[host].err }
	for server := range named {
		addresses++
		if a := answers[server.Host]; a != nil { // not a Unix socket
			addresses += max(len(a.addrs)-1, 0)
		}
	}
	config.ConnectTimeout = cmp.Or(config.ConnectTimeout, requestTimeout)
	if end, ok := ctx.Deadline(); ok {
		config.ConnectTimeout = max(min(config.ConnectTimeout, time.Until(end)/time.Duration(addresses)), time.Millisecond)
	}
	return len(named), addresses
}

func closeConn(pg *pgconn.PgConn) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	_ = pg.Close(ctx)
}

// seconds rounds d up to whole seconds, the system's unit, and to at least one.
func seconds(d time.Duration) time.Duration {
	return max((d + time.Second - 1).Truncate(time.Second), time.Second)
}

// queryRow sends statements, and returns the first row of the last one.
func queryRow(ctx context.Context, pg *pgconn.PgConn, sql string) ([][]byte, error) {
	all, err := pg.Exec(ctx, sql).ReadAll()
	if err != nil || len(all) == 0 || len(all[len(all)-1].Rows) == 0 {
		return nil, err
	}
	return all[len(all)-1].Rows[0], nil
}

// withConn runs do on a temporary connection that holds no locks.
func (st *store) withConn(ctx context.Context, do func(*pgconn.PgConn) error) error {
	c, err := st.dial(ctx, dialOptions{ttl: time.Minute})
	if err != nil {
		return st.doubt(classifyConnectError(ctx, err))
	}
	defer c.Close(context.WithoutCancel(ctx)) //nolint:errcheck // it only asked
	return st.doubt(classifyError(do(c)))
}

func query(ctx context.Context, c *pgconn.PgConn, sql string, params ...string) (rows [][]string, err error) {
	values := make([][]byte, len(params))
	for i, p := range params {
		values[i] = []byte(p)
	}
	res := c.ExecParams(ctx, sql, values, nil, nil, nil).Read()
	for _, r := range res.Rows {
		row := make([]string, len(r))
		for i, v := range r {
			row[i] = string(v)
		}
		rows = append(rows, row)
	}
	return rows, res.Err
}
