package sqltest

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/interlock-go/lock/conformance"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/stores/lease"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/sqltable"
)

const manyConnections = "max_connections=400" // the suite has dozens of clients at a time

func TestConformancePostgres(t *testing.T) {
	conform(t, conformance.Subject{Maintenance: true}, func() *database {
		d := startPostgres(t, manyConnections)
		hba := filepath.Join(d.server.(*testserver.Postgres).Dir(), "pg_hba.conf")
		must(t, os.WriteFile(hba, []byte("host all postgres 127.0.0.1/32 trust\nhost all all 127.0.0.1/32 scram-sha-256\n"), 0o600))
		d.exec(t, "SELECT pg_reload_conf()")
		return d
	})
}

func TestConformanceBehindPgBouncer_Long(t *testing.T) {
	conform(t, conformance.Subject{Maintenance: true, Without: []string{"Login"}}, func() *database { // the pooler has its own passwords
		d := startPostgres(t)
		// By default PgBouncer refuses everybody for 15 s after the server was away.
		d.url = tableURL(testserver.NeedPgBouncer(t, d.server.(*testserver.Postgres), "transaction",
			"default_pool_size=10", "max_client_conn=1000", "server_login_retry=0.1").URL())
		return d
	})
}

func TestConformanceOnSQLDB_Long(t *testing.T) {
	conform(t, conformance.Subject{Without: []string{"Login"}, SmallestPool: twoConnections}, func() *database {
		d := startPostgres(t, manyConnections)
		d.url = "pgxdb://" + d.server.(*testserver.Postgres).Addr()
		return d
	})
}

func TestConformanceSQLite_Long(t *testing.T) {
	without := []string{"Login", "Network", "Rejoin", "Pause", "Restart"} // there is no server
	conform(t, conformance.Subject{Without: without, SmallestPool: twoConnections}, func() *database {
		// The suite commits 10,000 times, and SQLite flushes one commit at a time: with
		// flushes, the suite's time limits would measure the disk. TestSQLite has them.
		// The driver is the one with SQLite in C: the race detector makes the one in Go twenty
		// times slower, so that on a busy machine it cannot renew 200 locks in time.
		d := startSQLite(t, "sqlite3", "_busy_timeout=20000")
		d.url = d.with("synchronous=OFF&driver=cgo")
		return d
	})
}

func TestConformanceMariaDB_Long(t *testing.T) { conformMySQL(t, false) }
func TestConformanceMySQL_Extra(t *testing.T)  { conformMySQL(t, true) }

func conformMySQL(t *testing.T, mysql bool) {
	conform(t, conformance.Subject{Maintenance: true}, func() *database {
		return startMySQL(t, testserver.MariaDBOptions{MySQL: mysql, Args: []string{"--" + manyConnections}})
	})
}

func twoConnections(url string) string { return (&database{url: url}).with("conns=2") }

func conform(t *testing.T, s conformance.Subject, start func() *database) {
	if s.SmallestPool == nil {
		s.SmallestPool = func(url string) string { return url } // its size is fixed
	}
	s.Start = func(context.Context) (*conformance.Server, error) {
		d := start()
		must(t, open(t, d.url).Close()) // creates the table
		server := &conformance.Server{URL: d.url, Login: d.login, Residue: d.residue, Steal: func(ctx context.Context, name string) error {
			_, err := d.admin.ExecContext(ctx, "DELETE"+rowOf(name))
			return err
		}}
		if d.server != nil {
			server.Pause, server.Resume, server.Kill, server.Restart = d.server.Pause, d.server.Resume, d.server.Kill, d.server.Restart
		}
		return server, nil
	}
	conformance.Run(t, s)
}

func rowOf(name string) string {
	return " FROM interlock_lease WHERE name = '" + lease.Key("", name) + "'"
}

func (d *database) residue(ctx context.Context, name string) ([]string, error) {
	var data string
	if err := d.admin.QueryRowContext(ctx, "SELECT record"+rowOf(name)).Scan(&data); err != nil && !errors.Is(err, sql.ErrNoRows) {
		return nil, err
	}
	return expect.LiveEntries(data)
}

func (d *database) login(ctx context.Context, user, password string) error {
	statements := []string{
		`DO $$ BEGIN CREATE ROLE "%[1]s" LOGIN; EXCEPTION WHEN duplicate_object THEN NULL; END $$`,
		`ALTER ROLE "%[1]s" PASSWORD '%[2]s'`,
		`GRANT SELECT, INSERT, UPDATE, DELETE ON interlock_lease TO "%[1]s"`,
	}
	if d.dialect == sqltable.MySQL {
		statements = []string{
			`DROP USER IF EXISTS '%[1]s'`,
			`CREATE USER '%[1]s' IDENTIFIED BY '%[2]s'`,
			`GRANT SELECT, INSERT, UPDATE, DELETE ON interlock_lease TO '%[1]s'`,
		}
	}
	for _, s := range statements {
		if _, err := d.admin.ExecContext(ctx, fmt.Sprintf(s, user, strings.ReplaceAll(password, "'", "''"))); err != nil {
			return err
		}
	}
	return nil
}
