package pgconnect

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/interlock-go/lock/internal/base/await"
	"github.com/interlock-go/lock/internal/stores/leasetable"
)

// cancelTimeout bounds a cancel request, during which its connection still counts for the pool.
const cancelTimeout = time.Second

// indexPlans makes a session look rows up in the index. A prepared statement keeps its plan, and one
// made for a small table would go on scanning it as it grows. JIT is off because the remaining
// sequential scans then get cost estimates that would trigger it.
const indexPlans = "set_config('enable_seqscan', 'off', false), set_config('jit', 'off', false)"

var errNotReplicated = errors.New("the wait for the synchronous standby was canceled, so a failover may lose the write")

// tableConnector makes the connections of a table store, with the user's connect hooks. The
// other hooks of a pool serve the application's requests, and may expect values in their contexts.
type tableConnector struct {
	config *pgxpool.Config
	*transport
}

// TableSource returns a source of up to size connections with a pool's configuration.
func TableSource(config *pgxpool.Config, size int) leasetable.Source {
	tc := &tableConnector{config: config, transport: newTransport()}
	return leasetable.Source{Size: size, Dialer: tc.dialer, Connect: tc.connect, Close: tc.dialer.Close}
}

// target says which of several servers a login accepts.
type target uint8

const (
	writableServer target = iota
	anyServer
)

// connect prefers a writable server. The store decides whether it can use a read-only server.
func (tc *tableConnector) connect(ctx context.Context) (leasetable.Conn, error) {
	conn, err := tc.login(ctx, writableServer)
	if errors.Is(err, errPassedOver) {
		return tc.login(ctx, anyServer)
	}
	return conn, err
}

func (tc *tableConnector) login(ctx context.Context, want target) (leasetable.Conn, error) {
	config, err := configOf(ctx, tc.config)
	if err != nil {
		return nil, err
	}
	loadSystemCAs(ctx, &config.Config)
	tc.useDialer(&config.Config)
	config.DefaultQueryExecMode = pgx.QueryExecModeExec
	config.StatementCacheCapacity = 256
	several, err := tc.resolve(ctx, &config.Config)
	if err != nil {
		return nil, err
	}
	if config.ConnectTimeout == 0 {
		config.ConnectTimeout = callbackTimeout
		if several {
			config.ConnectTimeout = leasetable.AddressTimeout
		}
	}
	if several && want == writableServer {
		passOverReadOnly(&config.Config)
	}
	c := &tableConn{beforeClose: tc.config.BeforeClose}
	c.adaptToPooler(&config.Config)
	c.watchReplication(&config.Config)

	ctx, cancel := context.WithTimeout(ctx, 2*callbackTimeout+config.ConnectTimeout) // for the lookup and the hooks too
	defer cancel()
	open := func() (leasetable.Conn, error) { return tc.open(ctx, c, config) }
	return await.Call(ctx, open, func(c leasetable.Conn) { c.Release(true) })
}

// open connects c, and runs the pool's AfterConnect hook.
func (tc *tableConnector) open(ctx context.Context, c *tableConn, config *pgx.ConnConfig) (_ leasetable.Conn, err error) {
	connect := func(ctx context.Context) (*pgx.Conn, error) { return pgx.ConnectConfig(ctx, config) }
	if c.conn, err = logIn(ctx, &config.Config, connect); err != nil {
		return nil, loginError(err)
	}
	if tc.config.AfterConnect != nil {
		if err := tc.config.AfterConnect(ctx, c.conn); err != nil {
			_ = c.conn.Close(ctx) // the hook's error is the cause
			return nil, err
		}
	}
	return c, nil
}

// resolve reports whether there are several addresses to choose from. A single host name is resolved
// here, and c then uses that answer.
func (tc *tableConnector) resolve(ctx context.Context, c *pgconn.Config) (several bool, err error) {
	servers := serversOf(c)
	if len(servers) > 1 || servers[0].isUnixSocket() {
		return len(servers) > 1, nil
	}
	addrs, err := tc.dialer.Lookup(ctx, c.Host)
	if err != nil {
		return false, fmt.Errorf("resolving the host: %w", err)
	}
	c.LookupFunc = func(context.Context, string) ([]string, error) { return addrs, nil }
	return len(addrs) > 1, nil
}

// tableConn implements [leasetable.Conn].
type tableConn struct {
	conn         *pgx.Conn
	mode         pgx.QueryExecMode
	unreplicated atomic.Bool
	beforeClose  func(*pgx.Conn)
}

// adaptToPooler finds out whether the connection leads to a pooler, which does not tell its
// clients the server's real process id. There it prepares no statement, and does not let pgx
// cancel one that timed out: PgBouncer 1.18 aborts if the server goes away during a cancel.
func (c *tableConn) adaptToPooler(config *pgconn.Config) {
	var direct atomic.Bool
	dial := config.DialFunc
	afterConnect := config.AfterConnect
	config.DialFunc = splitDial(dial, func(ctx context.Context, network, addr string) (net.Conn, error) {
		if !direct.Load() {
			return nil, errNoCancel
		}
		ctx, cancel := context.WithTimeout(ctx, cancelTimeout)
		defer cancel()
		conn, err := dial(ctx, network, addr)
		if err == nil {
			_ = conn.SetDeadline(time.Now().Add(cancelTimeout)) // if this fails, pgx's own deadline applies
		}
		return conn, err
	})
	config.AfterConnect = func(ctx context.Context, conn *pgconn.PgConn) error {
		ctx, cancel := context.WithTimeout(ctx, callbackTimeout)
		defer cancel()
		row, err := QueryRow(ctx, conn, fmt.Sprintf("SELECT %s WHERE pg_backend_pid() = %d", indexPlans, conn.PID()))
		if err != nil {
			return err
		}
		c.mode = pgx.QueryExecModeExec
		if len(row) > 0 {
			c.mode = pgx.QueryExecModeCacheStatement
			direct.Store(true)
		}
		if afterConnect == nil {
			return nil
		}
		return afterConnect(ctx, conn)
	}
}

// watchReplication notices a commit whose wait for a synchronous standby was canceled.
// Postgres reports success then, with a warning.
func (c *tableConn) watchReplication(config *pgconn.Config) {
	onNotice := config.OnNotice
	config.OnNotice = func(conn *pgconn.PgConn, notice *pgconn.Notice) {
		if notice.Routine == "SyncRepWaitForLSN" && notice.SeverityUnlocalized == "WARNING" {
			c.unreplicated.Store(true)
		}
		if onNotice != nil {
			onNotice(conn, notice)
		}
	}
}

// outcome returns a statement's error, or errNotReplicated if it committed without the standby.
func (c *tableConn) outcome(err error) error {
	if c.unreplicated.Swap(false) && err == nil {
		return errNotReplicated
	}
	return err
}

func (c *tableConn) Query(ctx context.Context, row func(leasetable.Scanner) error, query string, args ...any) error {
	rows, err := c.conn.Query(ctx, query, append([]any{c.mode}, args...)...)
	if err != nil {
		return err
	}
	defer rows.Close()
	for rows.Next() {
		if err := row(rows); err != nil {
			return err
		}
	}
	return c.outcome(rows.Err())
}

func (c *tableConn) Exec(ctx context.Context, statement string, args ...any) (int64, error) {
	tag, err := c.conn.Exec(ctx, statement, append([]any{c.mode}, args...)...)
	return tag.RowsAffected(), c.outcome(err)
}

func (c *tableConn) Ping(ctx context.Context) error { return c.conn.Ping(ctx) }
func (c *tableConn) Broken() bool                   { return c.conn.IsClosed() }
func (c *tableConn) Socket() net.Conn               { return c.conn.PgConn().Conn() }

func (c *tableConn) TxStatus() leasetable.TxStatus {
	if c.conn.IsClosed() {
		return leasetable.TxUnknown
	}
	return leasetable.PostgresTxStatus(uint64(c.conn.PgConn().TxStatus()))
}

func (c *tableConn) Release(bool) {
	ctx, cancel := context.WithTimeout(context.Background(), 2*cancelTimeout)
	defer cancel()
	if c.beforeClose != nil {
		_ = await.Err(ctx, func() error { c.beforeClose(c.conn); return nil }) // a hook that hangs must not keep the connection
	}
	_ = c.conn.Close(ctx)
	_ = c.Socket().Close() // after a timeout pgx would wait 15 s for a silent server
	select {
	case <-c.conn.PgConn().CleanupDone():
	case <-ctx.Done():
	}
}
