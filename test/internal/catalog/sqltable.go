package catalog

import (
	"context"
	"database/sql"
	"errors"
	"io"
	"path/filepath"
	"strings"
	"testing"
	"time"

	_ "github.com/lib/pq"  // the driver "postgres"
	_ "modernc.org/sqlite" // the driver "sqlite"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/stores/leasetable"
	"github.com/interlock-go/lock/sqltable"
)

func tableSetups() []Setup {
	const page = "sqltable"
	return []Setup{
		{Name: "postgres-table", Page: page, deploy: deployPostgresTable("")},
		{Name: "postgres-table-pgbouncer", Page: page, deploy: deployPostgresTable("transaction")},
		{Name: "postgres-table-pgx", Page: page, deploy: deployPostgresTable(""), client: postgresDBClient("pgx")},
		{Name: "postgres-table-pq", Page: page, deploy: deployPostgresTable(""), client: postgresDBClient("postgres")},
		{Name: "mariadb-table", Page: page, deploy: deployMySQLTable(false)},
		{Name: "mysql-table", Page: page, deploy: deployMySQLTable(true), Extra: true},
		{Name: "sqlite-table", Page: page, deploy: deploySQLite, NoCommand: true},
	}
}

// tableSetUp returns what Open tells an administrator to run for a user without rights.
func tableSetUp(t testing.TB, url string) []string {
	_, err := lock.Open(bounded(t), url)
	if !errors.Is(err, lock.ErrRefused) {
		t.Fatalf("Open without a table: %v", err)
	}
	_, remedy, _ := strings.Cut(err.Error(), "run: ")
	rights := Printed(t, PagePath("sqltable"), "Rights needed \\| `(.*)` on the table")[0][1]
	if !strings.Contains(remedy, "GRANT "+rights+" ON") {
		t.Fatalf("the page asks for %s, and Open says: %v", rights, err)
	}
	return strings.Split(strings.TrimSuffix(remedy, ";"), "; ")
}

func tableURL(url string) string { return strings.Replace(url, "://", "+table://", 1) }

func deployPostgresTable(poolMode string) func(testing.TB, Options) *Deployment {
	return func(t testing.TB, o Options) *Deployment {
		d := deployPostgres(poolMode)(t, o)
		if p := d.Admin.(*Postgres); !o.NoLogin {
			p.Exec(t, p.Primary, tableSetUp(t, loginURL("postgres+table", p.Primary.Addr())+"/app")...)
		}
		d.URL, d.FencedURL = tableURL(d.URL), tableURL(d.URL)
		return d
	}
}

func deployMySQLTable(oracle bool) func(testing.TB, Options) *Deployment {
	return func(t testing.TB, o Options) *Deployment {
		m, d := startMySQL(t, o, oracle)
		if !o.NoLogin {
			m.Exec(t, m.Primary, "CREATE TABLE orders (id INT)", "GRANT SELECT ON orders TO "+User)
			m.Exec(t, m.Primary, tableSetUp(t, loginURL("mysql+table", m.Primary.Addrs()...)+"/test")...)
		}
		d.URL = tableURL(d.URL) + "/test"
		d.FencedURL = d.URL
		return d
	}
}

func postgresDBClient(driverName string) func(context.Context, string, []lock.SetupOption) (lock.Locker, io.Closer, error) {
	return func(ctx context.Context, url string, opts []lock.SetupOption) (lock.Locker, io.Closer, error) {
		if !strings.Contains(url, "sslmode=") {
			url = WithQuery(url, "sslmode=disable") // lib/pq requires TLS by default
		}
		if driverName == "postgres" {
			url = hostsInQuery(url)
		}
		db, err := sql.Open(driverName, strings.Replace(url, "+table://", "://", 1))
		if err != nil {
			return nil, nil, err
		}
		db.SetConnMaxLifetime(10 * time.Second) // as the page says
		l, err := sqltable.New(ctx, db, sqltable.Postgres, sqltable.Options{}, opts...)
		return l, dbCloser{db}, err
	}
}

// hostsInQuery moves a list of hosts to the parameters, where lib/pq expects it.
func hostsInQuery(url string) string {
	_, rest, _ := strings.Cut(url, "@")
	addrs, _, _ := strings.Cut(rest, "/")
	if !strings.Contains(addrs, ",") {
		return url
	}
	var hosts, ports []string
	for addr := range strings.SplitSeq(addrs, ",") {
		host, port, _ := strings.Cut(addr, ":")
		hosts, ports = append(hosts, host), append(ports, port)
	}
	return WithQuery(strings.Replace(url, addrs, "", 1), "host="+strings.Join(hosts, ",")+"&port="+strings.Join(ports, ","))
}

// dbCloser does not wait, as a sql.DB does, for statements that hang.
type dbCloser struct{ db *sql.DB }

func (c dbCloser) Close() error {
	go c.db.Close()
	return nil
}

// SQLite is the Admin of the table on SQLite.
type SQLite struct{ Path string }

// Exec runs statements in the database: see [ExecSQL].
func (s *SQLite) Exec(t testing.TB, statements ...string) *sql.DB {
	t.Helper()
	return ExecSQL(t, "sqlite", s.Path+"?_pragma=busy_timeout(20000)", statements...)
}

func deploySQLite(t testing.TB, _ Options) *Deployment {
	s := &SQLite{Path: filepath.Join(t.TempDir(), "locks.db")}
	s.Exec(t, "PRAGMA journal_mode = WAL")
	return &Deployment{URL: "sqlite://" + s.Path, FencedURL: "sqlite://" + s.Path, Admin: s}
}

// The library has no URL for SQLite, but tests hand one to their processes.
func init() { driver.Register(openSQLite, "sqlite") }

func openSQLite(ctx context.Context, u *driver.URL) (driver.Store, error) {
	o, busy := sqltable.Options{Prefix: u.Str("prefix", "")}, u.Str("busy_timeout", "1000")
	if err := u.Check(); err != nil {
		return nil, err
	}
	db, err := sql.Open("sqlite", "/"+u.Path+"?_pragma=busy_timeout("+busy+")")
	if err != nil {
		return nil, err
	}
	s, err := sqltable.NewBackend(ctx, db, sqltable.SQLite, o)
	if err != nil {
		return nil, errors.Join(err, db.Close())
	}
	return storeWithDB{s.(*leasetable.Store), dbCloser{db}}, nil
}

type storeWithDB struct {
	*leasetable.Store // with the optional interfaces of today, or of a release

	db dbCloser
}

func (s storeWithDB) Close() error { return errors.Join(s.Store.Close(), s.db.Close()) }
