package leasetable

import (
	"context"
	"database/sql"
	sqldriver "database/sql/driver"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/interlock-go/lock/internal/stores/lease"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
)

// resetConn is a connection that, like pgx's, notices a reset only when it sends something.
type resetConn struct {
	slowConn
	resets *atomic.Int32
	opened int32 // after so many resets
}

func (c *resetConn) Ping(context.Context) error {
	if c.resets.Load() == c.opened {
		return nil
	}
	c.broken.Store(true)
	return errors.New("connection reset by peer")
}

func (c *resetConn) Exec(ctx context.Context, _ string, _ ...any) (int64, error) {
	return 1, c.Ping(ctx)
}

// A restart resets all connections, also one that is in use while another finds that out.
func TestExec_ResetCostsOneStatement(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		var resets atomic.Int32
		table := &table{dialect: Postgres, pool: newPool(Source{Size: 4, Close: func() {}, Connect: func(context.Context) (Conn, error) {
			return &resetConn{resets: &resets, opened: resets.Load()}, nil
		}})}
		defer table.Close()
		inUse, err := table.pool.get(t.Context())
		if err := errors.Join(err, table.exec(t.Context(), "")); err != nil {
			t.Fatal(err)
		}
		resets.Add(1)
		if table.exec(t.Context(), "") == nil {
			t.Fatal("a statement succeeded on a connection that was reset")
		}
		table.pool.put(inUse)
		if err := table.exec(t.Context(), ""); err != nil {
			t.Errorf("the next statement: %v", err)
		}
	})
}

// forgottenConn is a connection whose server never answers.
type forgottenConn struct{ slowConn }

func (*forgottenConn) Ping(ctx context.Context) error {
	<-ctx.Done()
	return ctx.Err()
}

func TestExec_PingAfterABreakHasATimeout(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		var logins atomic.Int32
		table := &table{dialect: Postgres, pool: newPool(Source{Size: 4, Close: func() {}, Connect: func(context.Context) (Conn, error) {
			if logins.Add(1) == 1 {
				return new(forgottenConn), nil
			}
			return new(slowConn), nil
		}})}
		defer table.Close()
		ctx, cancel := context.WithTimeout(t.Context(), 5*pingTimeout)
		defer cancel()
		forgotten, err := table.pool.get(ctx)
		if err != nil {
			t.Fatal(err)
		}
		table.pool.put(forgotten)
		table.pool.broke.Store(new(time.Now()))
		if err := table.exec(ctx, "1ms"); err != nil {
			t.Errorf("a statement after another connection broke: %v", err)
		}
	})
}

// resetConnector makes resetConns for database/sql.
type resetConnector struct {
	sqldriver.Connector
	resets atomic.Int32
}

func (c *resetConnector) Connect(context.Context) (sqldriver.Conn, error) {
	return &resetSQLConn{conn: resetConn{resets: &c.resets, opened: c.resets.Load()}}, nil
}

type resetSQLConn struct {
	sqldriver.Conn
	conn resetConn
}

func (c *resetSQLConn) Ping(ctx context.Context) error { return c.conn.Ping(ctx) }
func (c *resetSQLConn) IsValid() bool                  { return !c.conn.Broken() }
func (c *resetSQLConn) Close() error                   { return nil }

func (c *resetSQLConn) ExecContext(ctx context.Context, _ string, _ []sqldriver.NamedValue) (sqldriver.Result, error) {
	return sqldriver.RowsAffected(1), c.Ping(ctx)
}

func TestExec_ResetOfTheApplicationsPoolCostsOneStatement(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		connector := new(resetConnector)
		db := sql.OpenDB(connector)
		defer db.Close()
		conns := make([]*sql.Conn, 5)
		db.SetMaxIdleConns(len(conns))
		for i := range conns {
			var err error
			if conns[i], err = db.Conn(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		for _, conn := range conns {
			conn.Close()
		}
		table := &table{dialect: Postgres, pool: newPool(Borrow(db))}
		defer table.Close()
		connector.resets.Add(1)
		if table.exec(t.Context(), "") == nil {
			t.Fatal("a statement succeeded on a connection that was reset")
		}
		if err := table.exec(t.Context(), ""); err != nil {
			t.Errorf("the next statement: %v", err)
		}
	})
}

func TestGet_OneConnectionLeft_RenewalGoesFirst(t *testing.T) {
	db := sql.OpenDB(new(resetConnector))
	defer db.Close()
	for name, shared := range map[string]*sql.DB{"own pool": nil, "application's pool": db} {
		virtualtime.Test(t, func(t *testing.T) {
			var logins, served atomic.Int32
			p := newPool(Source{shared: shared, Size: 8, Close: func() {}, Connect: func(context.Context) (Conn, error) {
				if logins.Add(1) > 1 {
					return nil, errors.New("password authentication failed")
				}
				return new(slowConn), nil
			}})
			defer p.close()
			ctx := expect.Context(t)
			last, err := p.get(ctx)
			expect.OK(t, err)
			var statements sync.WaitGroup
			for _, ctx := range []context.Context{ctx, ctx, lease.WithRenewal(ctx), ctx} {
				statements.Go(func() {
					m, err := p.get(ctx)
					if err != nil {
						t.Error(err)
						return
					}
					if place := served.Add(1); lease.IsRenewal(ctx) && place != 1 {
						t.Errorf("%s: the renewal is served in place %d", name, place)
					}
					p.put(m)
				})
				time.Sleep(2 * borrowWait)
			}
			p.put(last)
			statements.Wait()
		})
	}
}
