package sqltest

import (
	"context"
	"database/sql"
	sqldriver "database/sql/driver"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	_ "github.com/lib/pq"
	_ "github.com/uptrace/bun/driver/pgdriver"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/stores/leasetable"
	"github.com/interlock-go/lock/once"
	"github.com/interlock-go/lock/sqltable"
)

// wantCommitted checks that a rival on other connections sees each kind of l's writes as soon as it
// has returned. before is called ahead of each.
func wantCommitted(t *testing.T, l, rival lock.Locker, before func()) {
	t.Helper()
	ctx, name := bounded(t), t.Name()
	wantHolders := func(after string, want int) {
		t.Helper()
		holders, err := lock.Inspect(ctx, rival, name)
		if len(holders) != want || err != nil {
			t.Fatalf("after %s the rival sees %d holders, want %d: %v", after, len(holders), want, err)
		}
		before()
	}
	before()
	h, err := l.Acquire(ctx, name)
	must(t, err)
	wantHolders("Acquire", 1)
	must(t, h.Extend(ctx, time.Hour))
	if holders, _ := lock.Inspect(ctx, rival, name); len(holders) != 1 || holders[0].Left < 50*time.Minute {
		t.Fatalf("after Extend the rival sees %+v", holders)
	}
	before()
	must(t, h.Release(ctx))
	wantHolders("Release", 0)

	h, err = l.Acquire(ctx, name, lock.Detachable())
	must(t, err)
	before()
	_, err = h.Detach(ctx, time.Hour)
	must(t, err)
	wantHolders("Detach", 1)

	runs := 0
	for _, locker := range []lock.Locker{l, rival} {
		err = once.Do(ctx, locker, name+"/job", period, func(context.Context, once.Run) error {
			runs++
			before()
			return nil
		})
		must(t, err)
	}
	if runs != 1 {
		t.Errorf("the job ran %d times", runs)
	}
}

// In raw mode Pgpool-II begins a transaction before a connection's first prepared write.
func TestPgpoolRawMode_WritesAreCommitted(t *testing.T) {
	t.Parallel()
	d := startPostgres(t)
	rival := open(t, d.url)
	pgpool := testserver.NeedPgpool(t, []*testserver.Postgres{d.server.(*testserver.Postgres)}, "backend_clustering_mode = 'raw'")
	url := "postgres://postgres@" + pgpool.Addr() + "/postgres?sslmode=disable"
	for name, open := range map[string]func(*testing.T) lock.Locker{
		"URL":        func(t *testing.T) lock.Locker { return open(t, tableURL(url)) },
		"pgx":        func(t *testing.T) lock.Locker { return onDB(t, openDB(t, "pgx", url), sqltable.Postgres) },
		"hidden pgx": func(t *testing.T) lock.Locker { return onDB(t, openHidden(t, "pgx", url), sqltable.Postgres) },
		"pq":         func(t *testing.T) lock.Locker { return onDB(t, openDB(t, "postgres", url), sqltable.Postgres) },
	} {
		t.Run(name, func(t *testing.T) {
			l := open(t)
			wantCommitted(t, l, rival, func() {})
			var wg sync.WaitGroup // for batches, and further connections
			for i := range 20 {
				wg.Go(func() {
					name := fmt.Sprint(t.Name(), i)
					_, err := l.TryAcquire(bounded(t), name)
					if holders, inspectErr := lock.Inspect(bounded(t), rival, name); len(holders) != 1 || err != nil {
						t.Errorf("the rival sees %d holders: %v", len(holders), errors.Join(err, inspectErr))
					}
				})
			}
			wg.Wait()
		})
	}
}

func TestMySQL_ServerBeginsTransactions_WritesAreCommitted(t *testing.T) {
	t.Parallel()
	d := startMySQL(t, testserver.MariaDBOptions{})
	d.exec(t, "CREATE USER app", "GRANT ALL ON test.* TO app", "DELETE FROM mysql.global_priv WHERE user = ''", "FLUSH PRIVILEGES")
	rival := open(t, d.url)
	source := "app" + d.source[len("root"):] // init_connect spares an administrator
	for _, setting := range []string{"autocommit = 0", "init_connect = 'SET autocommit = 0'", "init_connect = 'START TRANSACTION'"} {
		t.Run(setting, func(t *testing.T) {
			pools := map[string]*sql.DB{"DB": openDB(t, "mysql", source), "hidden": openHidden(t, "mysql", source)}
			lockers := make(map[string]lock.Locker)
			for name, db := range pools {
				lockers[name] = onDB(t, db, sqltable.MySQL)
				db.SetMaxIdleConns(0) // so that the Locker gets new connections
			}
			d.exec(t, "SET GLOBAL "+setting)
			defer d.exec(t, "SET GLOBAL autocommit = 1, init_connect = ''")
			lockers["URL"] = open(t, d.as("app"))
			for name, l := range lockers {
				t.Run(name, func(t *testing.T) { wantCommitted(t, l, rival, func() {}) })
			}
		})
	}
}

func TestBorrowedConnection_LeftInTransaction_IsRolledBack(t *testing.T) {
	t.Parallel()
	pg, my := startPostgres(t), startMySQL(t, testserver.MariaDBOptions{})
	for driver, d := range map[string]*database{"pgx": pg, "postgres": pg, "pg": pg, "mysql": my} {
		t.Run(driver, func(t *testing.T) {
			db := openDB(t, driver, d.source)
			d.exec(t, "CREATE TABLE half_done_"+driver+" (n int)")
			wantCommitted(t, onDB(t, db, d.dialect), open(t, d.url), func() {
				conn, err := db.Conn(bounded(t))
				must(t, err)
				defer conn.Close()
				for _, statement := range []string{"BEGIN", "INSERT INTO half_done_" + driver + " VALUES (1)"} {
					_, err = conn.ExecContext(bounded(t), statement)
					must(t, err)
				}
			})
			if n := d.count(t, "SELECT count(*) FROM half_done_"+driver); n > 0 && driver != "mysql" { // where BEGIN commits
				t.Errorf("%d of the application's rows were committed", n)
			}
		})
	}
}

func TestSQLite_ConnectionLeftInTransaction_GrantIsCommitted(t *testing.T) {
	t.Parallel()
	d := startSQLite(t, "sqlite", "_pragma=busy_timeout(1000)")
	db, rival := openDB(t, d.driver, d.source), open(t, d.url)
	l := onDB(t, db, sqltable.SQLite)
	_, err := db.ExecContext(bounded(t), "BEGIN")
	must(t, err)
	_, err = l.TryAcquire(bounded(t), "name")
	must(t, err)
	if holders, err := lock.Inspect(bounded(t), rival, "name"); len(holders) != 1 {
		t.Errorf("the rival sees %d holders: %v", len(holders), err)
	}
}

// If this fails after an upgrade of a driver, each write costs another round trip.
func TestTxStatus_UsualDrivers_IsKnown(t *testing.T) {
	t.Parallel()
	pg, my := startPostgres(t), startMySQL(t, testserver.MariaDBOptions{})
	for driver, d := range map[string]*database{"pgx": pg, "postgres": pg, "mysql": my} {
		traced := openWrapped(t, driver, d.source, func(c sqldriver.Conn) sqldriver.Conn { return &struct{ fullConn }{c.(fullConn)} })
		for _, db := range []*sql.DB{openDB(t, driver, d.source), traced} {
			conn, err := db.Conn(bounded(t))
			must(t, err)
			for _, step := range []struct {
				statement string
				want      leasetable.TxStatus
			}{{"SELECT 1", leasetable.TxIdle}, {"BEGIN", leasetable.TxOpen}, {"COMMIT", leasetable.TxIdle}} {
				_, err := conn.ExecContext(bounded(t), step.statement)
				if got := (leasetable.SQLConn{Conn: conn}).TxStatus(); got != step.want || err != nil {
					t.Errorf("%s after %s: status %d, want %d: %v", driver, step.statement, got, step.want, err)
				}
			}
			must(t, conn.Close())
		}
	}
}

type statementRunner interface {
	sqldriver.ExecerContext
	sqldriver.QueryerContext
}

type fullConn interface {
	sqldriver.Conn
	statementRunner
}

// hiddenConn wraps a connection so that its transaction status cannot be read.
type hiddenConn struct {
	statementRunner
	conn func() sqldriver.Conn
}

func (c hiddenConn) Prepare(query string) (sqldriver.Stmt, error) { return c.conn().Prepare(query) }
func (c hiddenConn) Close() error                                 { return c.conn().Close() }
func (hiddenConn) Begin() (sqldriver.Tx, error)                   { return nil, errors.ErrUnsupported }

func openHidden(t *testing.T, driverName, source string) *sql.DB {
	return openWrapped(t, driverName, source, func(c sqldriver.Conn) sqldriver.Conn {
		return hiddenConn{c.(statementRunner), func() sqldriver.Conn { return c }}
	})
}

type wrappingConnector struct {
	driver sqldriver.Driver
	source string
	wrap   func(sqldriver.Conn) sqldriver.Conn
}

func (c wrappingConnector) Driver() sqldriver.Driver { return c.driver }

func (c wrappingConnector) Connect(context.Context) (sqldriver.Conn, error) {
	conn, err := c.driver.Open(c.source)
	if err != nil {
		return nil, err
	}
	return c.wrap(conn), nil
}

func openWrapped(t *testing.T, driverName, source string, wrap func(sqldriver.Conn) sqldriver.Conn) *sql.DB {
	db := sql.OpenDB(wrappingConnector{openDB(t, driverName, source).Driver(), source, wrap})
	t.Cleanup(func() { db.Close() })
	return db
}
