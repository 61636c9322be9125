package postgres

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/interlock-go/lock/driver"
)

// patience limits connecting to an address if connect_timeout is not set.
const patience = 5 * time.Second

// connect makes a session, which the server ends after a silence of ttl.
func (st *store) connect(ctx context.Context, ttl time.Duration) (*session, error) {
	older := st.pool.all()
	s, err := st.greeted(ctx, ttl, "")
	if err == nil && s.pooled() {
		s, err = st.behindPooler(ctx, s)
	}
	if err != nil {
		return nil, refusal(ctx, err)
	}
	if st.can.clock && !s.can.clock || s.can.fencing < st.can.fencing {
		_ = s.wire.Close()
		return nil, fmt.Errorf("%w: the server promises less than when the Locker was opened (idle_session_timeout or fsync)", driver.ErrUnsupported)
	}
	hijacked, err := s.conn.Hijack() // pgconn closes a connection whose statement is interrupted
	if err != nil {
		_ = s.wire.Close()
		return nil, mapped(err)
	}
	s.front, s.conn = hijacked.Frontend, nil
	s.x.params = [][]byte{[]byte(s.mark)}
	stopUnlessOn(s.server, older)
	st.follow(s.timeline)
	s.wire.settle(s.stirred)
	go s.keep()
	return s, nil
}

// greeted returns a session with the first suitable server, or with the one at the address
// only. Behind a pooler the session is not settled yet: if the pooler shares its server
// connections, other clients would inherit the settings.
func (st *store) greeted(ctx context.Context, ttl time.Duration, only string) (*session, error) {
	mark := rand.Text()
	s := &session{
		st: st, ttl: ttl, mark: mark, room: firstRoom, ready: make(map[string]bool), carried: make(map[int64]*hold),
		turn: make(chan struct{}, 1), over: make(chan struct{}), buried: make(chan struct{}),
	}
	var refused error
	_, err := st.dial(ctx, dialling{ttl: ttl, only: only, made: func(w *wire) { s.wire = w }, greet: func(ctx context.Context, c *pgconn.PgConn) error {
		s.conn = c
		refused = s.greet(ctx)
		if refused == nil && s.wire.chosen {
			refused = s.requireWritable(ctx)
		}
		if refused == nil && !s.pooled() {
			refused = s.settle(ctx)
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

// dialling has the parameters of dial. Only ttl is required.
type dialling struct {
	ttl    time.Duration
	only   string                           // if set, the only address to try
	notice pgconn.NoticeHandler             // receives the server's notices
	tried  func(addr string, loggedIn bool) // called before each dial, and again after a login
	made   func(*wire)                      // called for each connection that is tried
	greet  pgconn.ValidateConnectFunc       // an error makes dial try the next server
}

// dial connects to the first suitable server. If there are several it first tries the last
// suitable one, since a silent server costs time.
func (st *store) dial(ctx context.Context, d dialling) (*pgconn.PgConn, error) {
	st.mu.Lock()
	last := st.right
	st.mu.Unlock()
	if last != "" && d.only == "" {
		again := d
		again.only = last
		if conn, err := st.dialOnce(ctx, again); err == nil {
			return conn, nil
		}
	}
	return st.dialOnce(ctx, d)
}

func (st *store) dialOnce(ctx context.Context, d dialling) (*pgconn.PgConn, error) {
	config, err := st.config(ctx)
	if err != nil {
		return nil, err
	}
	config.OnNotice = d.notice
	if config.RuntimeParams["application_name"] == "" {
		config.RuntimeParams["application_name"] = label(d.ttl)
	}
	servers, addresses := st.share(ctx, config)
	primary := config.ValidateConnect
	if primary == nil && servers > 1 {
		primary = pgconn.ValidateConnectTargetSessionAttrsPrimary
	}
	var right string
	config.ValidateConnect = func(ctx context.Context, c *pgconn.PgConn) error {
		if d.tried != nil {
			d.tried(right, true)
		}
		if primary != nil {
			var is *pgconn.NotPreferredError // prefer-standby returns it for a primary
			if err := primary(ctx, c); err != nil && !errors.As(err, &is) {
				return err
			}
		}
		if d.greet == nil {
			return nil
		}
		return d.greet(ctx, c)
	}
	dial := config.DialFunc
	config.DialFunc = func(ctx context.Context, network, at string) (net.Conn, error) {
		if ctx.Value(connects{}) == nil { // a cancel request
			if d.notice == nil {
				return nil, errNoCancel
			}
			return dial(ctx, network, at)
		}
		if d.only != "" && d.only != at {
			return nil, errOther
		}
		if d.tried != nil {
			d.tried(at, false)
		}
		c, err := interruptible(ctx, func() (net.Conn, error) { return dial(ctx, network, at) }, func(c net.Conn) { _ = c.Close() })
		if err != nil {
			return nil, err
		}
		if tcp, ok := c.(*net.TCPConn); ok {
			_ = tcp.SetKeepAliveConfig(net.KeepAliveConfig{Enable: true, Idle: min(seconds(d.ttl/3), time.Minute), Interval: seconds(d.ttl / 9), Count: 3})
		}
		right = at
		w := newWire(c)
		w.at, w.chosen = at, primary != nil
		if d.made != nil {
			d.made(w)
		}
		return w, nil
	}
	conn, err := pgconn.ConnectConfig(context.WithValue(ctx, connects{}, true), config)
	st.mu.Lock()
	defer st.mu.Unlock()
	switch {
	case err == nil && addresses > 1:
		st.right = right
	case err == nil, d.only != "":
		st.right = ""
	}
	return conn, err
}

// connects marks the ctx of a dial for a session. pgx uses the same function at any time to
// dial for a cancel request.
type connects struct{}

// errNoCancel is the error for a cancel request. PgBouncer can break down from one (its issue
// 801), and an overloaded server would cause many. Only the wait for a standby has to be
// cancelled: the other statements that pgx sends are short.
var errNoCancel = errors.New("no cancel request is sent")

// errOther is the error for an address that dial must not try.
var errOther = errors.New("another address is tried")

// share looks up the hosts, and divides the time until ctx ends between their addresses, so
// that a silent server leaves time for the next. It returns the number of servers in the
// configuration, and of their addresses.
func (st *store) share(ctx context.Context, config *pgconn.Config) (servers, addresses int) {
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
	answers := st.resolver.resolveAll(ctx, st.life, config.LookupFunc, hosts)
	config.LookupFunc = func(_ context.Context, host string) ([]string, error) { return answers[host].addrs, answers[host].err }
	for server := range named {
		addresses += max(len(answers[server.Host].addrs), 1)
	}
	config.ConnectTimeout = cmp.Or(config.ConnectTimeout, patience)
	if end, ok := ctx.Deadline(); ok {
		config.ConnectTimeout = max(min(config.ConnectTimeout, time.Until(end)/time.Duration(addresses)), time.Millisecond)
	}
	return len(named), addresses
}

func closeConn(conn *pgconn.PgConn) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	_ = conn.Close(ctx)
}

// seconds rounds d up to whole seconds, the system's unit, and to at least one.
func seconds(d time.Duration) time.Duration {
	return max((d + time.Second - 1).Truncate(time.Second), time.Second)
}

// greet finds out what the server is and can do.
func (s *session) greet(ctx context.Context) error {
	const question = "SELECT pg_is_in_recovery(), current_setting('fsync'), pg_backend_pid(), CASE WHEN pg_is_in_recovery() THEN '' ELSE %s END, " +
		thisDatabase + ", " + serverID + ", current_setting('max_locks_per_transaction')::int / 2"
	row, err := ask(ctx, s.conn, fmt.Sprintf(question, timeline))
	tokens := true
	if isCode(err, "55000") { // Amazon Aurora hides its log unless logical replication is on
		tokens = false
		row, err = ask(ctx, s.conn, fmt.Sprintf(question, "''"))
	}
	switch {
	case isCode(err, "42883"), isCode(err, "42704"): // no such function, or setting
		return fmt.Errorf("%w: the server is not PostgreSQL itself, and lacks functions that locks need: %w", driver.ErrUnsupported, err)
	case err != nil:
		return err
	case len(row) != 7:
		return fmt.Errorf("the server answered with %d values, not 7", len(row))
	case string(row[0]) == "t":
		return errReplica
	}
	switch {
	case !tokens:
		s.can.fencing = driver.FencingNone
	case string(row[1]) != "on":
		s.can.fencing = driver.FencingVolatile
	default:
		s.can.fencing = driver.FencingDurable
	}
	s.pid, s.timeline, s.database = string(row[2]), string(row[3]), string(row[4])
	s.server, s.sign = string(row[5]), newSign(s.database)
	s.maxRoom, _ = strconv.Atoi(string(row[6]))
	return nil
}

// timeline is the SQL expression for the timeline of the server's log, in hexadecimal.
const timeline = "left(pg_walfile_name(pg_current_wal_lsn()), 8)"

// settle marks a new connection as the Locker's session, and sets its timeouts.
func (s *session) settle(ctx context.Context) error {
	row, err := ask(ctx, s.conn, fmt.Sprintf("SELECT set_config('%s', '%s', false), pg_advisory_lock(%d, %d)", markSetting, s.mark, s.sign>>31, s.sign&(1<<31-1))+" WHERE coalesce(current_setting('"+markSetting+"', true), '') = ''")
	if err != nil {
		return err
	}
	if len(row) == 0 {
		return errPooler // it already belongs to another client
	}
	version, _, _ := strings.Cut(s.conn.ParameterStatus("server_version"), ".")
	major, _ := strconv.Atoi(leadingDigits(version))
	ms := strconv.FormatInt(s.ttl.Milliseconds(), 10)
	set := "SET lock_timeout = 0; SET statement_timeout = 0; SET idle_in_transaction_session_timeout = " + ms
	each := seconds(s.ttl / 3) // if the system lacks tcp_user_timeout, three of these must outlast trust
	set += fmt.Sprintf("; SET tcp_keepalives_idle = %d; SET tcp_keepalives_interval = %d; SET tcp_keepalives_count = 3", min(each, time.Minute)/time.Second, each/time.Second)
	if major >= 12 {
		set += "; SET tcp_user_timeout = " + ms
		set += "; SET plan_cache_mode = force_generic_plan" // otherwise it plans again for each waiter, which takes as long as the rest
	}
	if major >= 17 {
		set += "; SET transaction_timeout = 0" // it would end the session, and with it the wait after a holder's session broke
	}
	more := []string{""}
	if major >= 14 {
		// Not every system can check whether the client is gone, and not every pooler
		// accepts these settings.
		idle := "; SET " + timeOut + " = " + ms
		more = []string{idle + "; SET client_connection_check_interval = 1000", idle, ""}
	}
	for _, m := range more {
		s.confirmed = driver.Now() // the timeout counts from here
		_, err = ask(ctx, s.conn, set+m)
		if s.can.clock = err == nil && m != ""; !isServers(err) {
			break
		}
	}
	return err
}

func leadingDigits(s string) string {
	for i := range len(s) {
		if s[i] < '0' || s[i] > '9' {
			return s[:i]
		}
	}
	return s
}

// isServers reports whether err is the server's answer.
func isServers(err error) bool {
	var pg *pgconn.PgError
	return errors.As(err, &pg)
}

// ask sends statements, and returns the first row of the last one.
func ask(ctx context.Context, conn *pgconn.PgConn, sql string) ([][]byte, error) {
	all, err := conn.Exec(ctx, sql).ReadAll()
	if err != nil || len(all) == 0 || len(all[len(all)-1].Rows) == 0 {
		return nil, err
	}
	return all[len(all)-1].Rows[0], nil
}
