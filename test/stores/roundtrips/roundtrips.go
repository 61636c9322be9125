// Package roundtrips counts the round trips of clients, for tests and benchmarks. Its own tests
// check that the round trips of calls such as lock.List do not grow with the number of locks.
package roundtrips

import (
	"context"
	"database/sql"
	"net"
	"sync/atomic"
	"testing"

	"github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/interlock-go/lock/internal/testrig/expect"
)

// Counter counts round trips on the connections that it dials: each first reply after a request.
type Counter struct{ atomic.Int64 }

// Dial is a client's dial function.
func (c *Counter) Dial(ctx context.Context, network, addr string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	return &countedConn{Conn: conn, counter: c}, nil
}

// OpenSQL returns a pool of the driver pgx or mysql, which ends with the test.
func (c *Counter) OpenSQL(tb testing.TB, driver, dsn string) (db *sql.DB) {
	if driver == "pgx" {
		config, err := pgx.ParseConfig(dsn)
		expect.OK(tb, err)
		config.DialFunc = c.Dial
		db = stdlib.OpenDB(*config)
	} else {
		config, err := mysql.ParseDSN(dsn)
		expect.OK(tb, err)
		config.DialFunc = c.Dial
		connector, err := mysql.NewConnector(config)
		expect.OK(tb, err)
		db = sql.OpenDB(connector)
	}
	tb.Cleanup(func() { db.Close() })
	return db
}

type countedConn struct {
	net.Conn
	counter *Counter
	sent    atomic.Bool
}

func (c *countedConn) Write(p []byte) (int, error) {
	c.sent.Store(true)
	return c.Conn.Write(p)
}

func (c *countedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if n > 0 && c.sent.Swap(false) {
		c.counter.Add(1)
	}
	return n, err
}
