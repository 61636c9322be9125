package sqltest

import (
	"context"
	"database/sql"
	"errors"
	"flag"
	"path/filepath"
	"strings"
	"testing"
	"time"

	_ "github.com/go-sql-driver/mysql"
	_ "github.com/jackc/pgx/v5/stdlib"
	_ "modernc.org/sqlite"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
	_ "github.com/interlock-go/lock/mysql"
	_ "github.com/interlock-go/lock/postgres"
	"github.com/interlock-go/lock/sqltable"
)

var must = expect.OK

func TestMain(m *testing.M) {
	_ = flag.Set("test.parallel", "4") // they wait most of the time
	expect.LongTestsByName()
	m.Run()
}

// These schemes give the conformance suite, and its child processes, a user's sql.DB.
func init() {
	driver.Register(func(ctx context.Context, u *driver.URL) (driver.Store, error) {
		synchronous := u.Str("synchronous", "FULL")
		if u.Str("driver", "") == "cgo" {
			return openOnDB(ctx, u, "sqlite3", "/"+u.Path+"?_journal_mode=WAL&_busy_timeout=1000&_synchronous="+synchronous, sqltable.SQLite)
		}
		pragmas := "?_pragma=journal_mode(WAL)&_pragma=busy_timeout(1000)&_pragma=synchronous(" + synchronous + ")"
		return openOnDB(ctx, u, "sqlite", "/"+u.Path+pragmas, sqltable.SQLite)
	}, "sqlitedb")
	driver.Register(func(ctx context.Context, u *driver.URL) (driver.Store, error) {
		return openOnDB(ctx, u, "pgx", "postgres://postgres@"+strings.Join(u.Hosts, ",")+"/postgres?sslmode=disable", sqltable.Postgres)
	}, "pgxdb")
}

type fullStore interface {
	driver.Store
	driver.Waiter
	driver.Inspector
	driver.Recorder
	driver.Detacher
}

// storeWithDB closes the sql.DB with the store.
type storeWithDB struct {
	fullStore
	db *sql.DB
}

func (s storeWithDB) Close() error {
	defer func() { go s.db.Close() }() // it waits for statements that hang
	return s.fullStore.Close()
}

func openOnDB(ctx context.Context, u *driver.URL, driverName, source string, d sqltable.Dialect) (driver.Store, error) {
	conns, o := u.Int("conns", 4, 2, 4), sqltable.Options{Table: u.Str("table", ""), Prefix: u.Str("prefix", "")}
	if err := u.Check(); err != nil {
		return nil, err
	}
	db, err := sql.Open(driverName, source)
	if err != nil {
		return nil, err
	}
	db.SetMaxOpenConns(conns)
	db.SetMaxIdleConns(conns)
	s, err := sqltable.NewBackend(ctx, db, d, o)
	if err != nil {
		return nil, errors.Join(err, db.Close())
	}
	return storeWithDB{s.(fullStore), db}, nil
}

type server interface {
	Pause() error
	Resume() error
	Kill() error
	Restart() error
}

// database is a running database without a lock table.
type database struct {
	dialect        sqltable.Dialect
	url            string
	driver, source string  // for sql.Open, as the administrator
	admin          *sql.DB // keeps no idle connection, so it outlives restarts
	server         server  // nil for SQLite
}

func (d *database) connect(t *testing.T) *database {
	d.admin = openDB(t, d.driver, d.source)
	d.admin.SetMaxIdleConns(0)
	return d
}

func startPostgres(t *testing.T, settings ...string) *database {
	s := testserver.NeedPostgres(t, testserver.PostgresOptions{Own: true, Settings: settings})
	return (&database{dialect: sqltable.Postgres, url: tableURL(s.URL()), driver: "pgx", source: s.URL(), server: s}).connect(t)
}

func tableURL(url string) string { return strings.Replace(url, "://", "+table://", 1) }

func startMySQL(t *testing.T, o testserver.MariaDBOptions) *database {
	o.Stock = true
	s := testserver.NeedMariaDBWith(t, o)
	return (&database{dialect: sqltable.MySQL, url: "mysql+table://root@" + s.Addrs()[0] + "/test", driver: "mysql", source: s.DSN(), server: s}).connect(t)
}

// startSQLite must get the driver that the Lockers use: two copies of SQLite in one process would
// drop each other's file locks.
func startSQLite(t *testing.T, driver, params string) *database {
	path := filepath.Join(t.TempDir(), "locks.db")
	d := (&database{dialect: sqltable.SQLite, url: "sqlitedb://" + path, driver: driver, source: path + "?" + params}).connect(t)
	d.exec(t, "PRAGMA journal_mode = WAL")
	return d
}

func (d *database) exec(t *testing.T, statements ...string) {
	t.Helper()
	for _, s := range statements {
		_, err := d.admin.ExecContext(bounded(t), s)
		must(t, err)
	}
}

func (d *database) count(t *testing.T, query string) (n int) {
	t.Helper()
	must(t, d.admin.QueryRowContext(bounded(t), query).Scan(&n))
	return n
}

// with returns the URL with more parameters.
func (d *database) with(params string) string {
	if strings.Contains(d.url, "?") {
		return d.url + "&" + params
	}
	return d.url + "?" + params
}

// as returns the URL of another user.
func (d *database) as(user string) string {
	scheme, _, _ := strings.Cut(d.url, "://")
	_, rest, _ := strings.Cut(d.url, "@")
	return scheme + "://" + user + "@" + rest
}

func openDB(t *testing.T, driverName, source string) *sql.DB {
	t.Helper()
	db, err := sql.Open(driverName, source)
	must(t, err)
	t.Cleanup(func() { db.Close() })
	return db
}

func bounded(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(cancel)
	return ctx
}

func open(t *testing.T, url string) lock.Locker {
	t.Helper()
	l, err := lock.Open(bounded(t), url)
	must(t, err)
	t.Cleanup(func() { l.Close() })
	return l
}

// token takes and releases a lock.
func token(t *testing.T, l lock.Locker, name string) lock.Token {
	t.Helper()
	h, err := l.Acquire(bounded(t), name, lock.WithToken())
	must(t, err)
	must(t, h.Release(bounded(t)))
	token, _ := h.Token()
	return token
}

func wantError(t *testing.T, err, kind error, text string) {
	t.Helper()
	if !errors.Is(err, kind) || !strings.Contains(err.Error(), text) {
		t.Fatalf("got %v; want %v with %q", err, kind, text)
	}
}
