package postgres

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/interlock-go/lock/internal/base/await"
	"github.com/interlock-go/lock/internal/storekit/dialer"
	"github.com/interlock-go/lock/internal/storekit/errclass"
	"github.com/interlock-go/lock/internal/storekit/leasetable"
)

// cancelTimeout bounds a cancel request, during which its connection still counts for the pool.
const cancelTimeout = time.Second

// indexPlans makes a session look rows up in the index. A prepared statement keeps its plan, and one
// made for a small table would go on scanning it as it grows. The scans that remain then seem so
// expensive that they would be compiled.
const indexPlans = "set_config('enable_seqscan', 'off', false), set_config('jit', 'off', false)"

// tableLoginKey marks the context of a login. pgx dials with another one to cancel a statement.
type tableLoginKey struct{}

var (
	errPassedOver    = errors.New("the server is read-only")
	errNotReplicated = errors.New("the wait for the synchronous standby was canceled, so a failover may lose the write")
)

// tableConnector makes the connections of a table store, with the user's connect hooks. The
// other hooks of a pool serve the application's requests, and may expect values in their contexts.
type tableConnector struct {
	config *pgxpool.Config
	dialer *dialer.Dialer
	latest atomic.Pointer[pgconn.Config] // BeforeConnect may change its functions
}

func newTableConnector(config *pgxpool.Config) *tableConnector {
	tc := &tableConnector{config: config}
	tc.dialer = dialer.New(dialer.Config{
		Dial: func(ctx context.Context, network, addr string) (net.Conn, error) {
			return tc.latest.Load().DialFunc(ctx, network, addr)
		},
		Lookup: func(ctx context.Context, host string) ([]string, error) {
			return tc.latest.Load().LookupFunc(ctx, host)
		},
	})
	return tc
}

// connect prefers a writable server. Whether another will do is up to the store.
func (tc *tableConnector) connect(ctx context.Context) (leasetable.Conn, error) {
	conn, err := tc.login(ctx, true)
	if errors.Is(err, errPassedOver) {
		return tc.login(ctx, false)
	}
	return conn, err
}

func (tc *tableConnector) login(ctx context.Context, writable bool) (leasetable.Conn, error) {
	config := tc.config.ConnConfig.Copy()
	if err := callBeforeConnect(ctx, tc.config.BeforeConnect, config); err != nil {
		return nil, err
	}
	tc.latest.Store(config.Config.Copy())
	config.DialFunc, config.LookupFunc = tc.dialer.Dial, tc.dialer.Lookup
	config.DefaultQueryExecMode, config.StatementCacheCapacity = pgx.QueryExecModeExec, 256
	several, err := tc.resolve(ctx, &config.Config)
	if err != nil {
		return nil, err
	}
	if config.ConnectTimeout == 0 {
		if config.ConnectTimeout = callbackTimeout; several {
			config.ConnectTimeout = leasetable.AddressTimeout
		}
	}
	if several && writable {
		passOverReadOnly(&config.Config)
	}
	c := &tableConn{beforeClose: tc.config.BeforeClose}
	c.adaptToPooler(&config.Config)
	c.watchReplication(&config.Config)

	ctx, cancel := context.WithTimeout(ctx, 2*callbackTimeout+config.ConnectTimeout) // for the lookup and the hooks too
	defer cancel()
	return await.Call(ctx, func() (_ leasetable.Conn, err error) {
		if c.conn, err = pgx.ConnectConfig(context.WithValue(ctx, tableLoginKey{}, true), config); err != nil {
			return nil, errclass.PostgresLogin(err)
		}
		if tc.config.AfterConnect != nil {
			if err := tc.config.AfterConnect(ctx, c.conn); err != nil {
				_ = c.conn.Close(ctx) // the hook's error is the cause
				return nil, err
			}
		}
		return c, nil
	}, func(c leasetable.Conn) { c.Release(true) })
}

// resolve reports whether there are several addresses to choose from.
func (tc *tableConnector) resolve(ctx context.Context, c *pgconn.Config) (several bool, err error) {
	several = slices.ContainsFunc(c.Fallbacks, func(f *pgconn.FallbackConfig) bool { return f.Host != c.Host || f.Port != c.Port })
	if network, _ := pgconn.NetworkAddress(c.Host, c.Port); several || network == "unix" {
		return several, nil
	}
	addrs, err := tc.dialer.Lookup(ctx, c.Host)
	if err != nil {
		return false, fmt.Errorf("resolving the host: %w", err)
	}
	c.LookupFunc = func(context.Context, string) ([]string, error) { return addrs, nil }
	return len(addrs) > 1, nil
}

// passOverReadOnly makes pgx go on to the next address after a read-only server. Its own check
// trusts the session, which a pooler may have opened before a switchover.
func passOverReadOnly(c *pgconn.Config) {
	validate := c.ValidateConnect
	c.ValidateConnect = func(ctx context.Context, conn *pgconn.PgConn) error {
		if validate != nil {
			if err := validate(ctx, conn); err != nil {
				return err
			}
		}
		row, err := queryRow(ctx, conn, "SELECT 1 WHERE "+leasetable.PostgresReadOnly+" OR "+leasetable.PostgresReadOnlyByCatalog)
		switch {
		case len(row) > 0:
			return errPassedOver
		case isUnusable(err):
			return nil
		}
		return err
	}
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
	dial, afterConnect := config.DialFunc, config.AfterConnect
	config.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
		switch {
		case ctx.Value(tableLoginKey{}) != nil:
			return dial(ctx, network, addr)
		case !direct.Load():
			return nil, errNoCancel
		}
		ctx, cancel := context.WithTimeout(ctx, cancelTimeout)
		defer cancel()
		conn, err := dial(ctx, network, addr)
		if err == nil {
			_ = conn.SetDeadline(time.Now().Add(cancelTimeout)) // without one, pgx's own applies
		}
		return conn, err
	}
	config.AfterConnect = func(ctx context.Context, conn *pgconn.PgConn) error {
		ctx, cancel := context.WithTimeout(ctx, callbackTimeout)
		defer cancel()
		row, err := queryRow(ctx, conn, fmt.Sprintf("SELECT %s WHERE pg_backend_pid() = %d", indexPlans, conn.PID()))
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

// watchReplication notices a commit whose wait for a synchronous standby somebody has canceled.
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
