package catalog

import (
	"context"
	"database/sql"
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	_ "github.com/jackc/pgx/v5/stdlib" // the driver "pgx"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/postgres"
)

func postgresSetups() []Setup {
	return []Setup{
		{Name: "postgres", Page: "postgres", RestartEndsLocks: true, deploy: deployPostgres("")},
		{Name: "postgres-pgbouncer", Page: "postgres", RestartEndsLocks: true, deploy: deployPostgres("session")},
		{Name: "postgres-pool", Page: "postgres", RestartEndsLocks: true, deploy: deployPostgres(""), client: pgxPoolClient},
	}
}

// Postgres is the Admin of advisory locks and of the table on Postgres, both in the database
// app. The administrator is postgres, who needs no password.
type Postgres struct {
	Primary *testserver.Postgres  // at the start
	Pooler  *testserver.PgBouncer // nil without one

	options        testserver.PostgresOptions
	poolMode       string
	poolerSettings []string
}

// Exec runs statements on a server as the administrator: see [ExecSQL].
func (*Postgres) Exec(t testing.TB, server *testserver.Postgres, statements ...string) *sql.DB {
	t.Helper()
	return ExecSQL(t, "pgx", "postgres://postgres@"+server.Addr()+"/app?sslmode=disable", statements...)
}

// Console runs commands, such as RELOAD, in PgBouncer's console.
func (p *Postgres) Console(t testing.TB, commands ...string) {
	t.Helper()
	conn, err := pgconn.Connect(bounded(t), "postgres://postgres:"+Password+"@"+p.Pooler.Addr()+"/pgbouncer?sslmode=disable")
	must(t, err)
	defer conn.Close(t.Context())
	for _, command := range commands {
		must(t, conn.Exec(bounded(t), command).Close())
	}
}

// EditPooler changes pgbouncer.ini or users.txt, and has PgBouncer read it.
func (p *Postgres) EditPooler(t testing.TB, file string, edit func(text string) string) {
	t.Helper()
	editFile(t, filepath.Join(p.Pooler.Dir(), file), edit)
	p.Console(t, "RELOAD")
}

// AddStandby starts a streaming standby of a server, with its users and data.
func (p *Postgres) AddStandby(t testing.TB, of *testserver.Postgres) *testserver.Postgres {
	t.Helper()
	o := p.options
	o.StandbyOf = of
	return testserver.NeedPostgres(t, o)
}

// deployPostgres puts a PgBouncer in front, unless poolMode is empty.
func deployPostgres(poolMode string) func(testing.TB, Options) *Deployment {
	return func(t testing.TB, o Options) *Deployment {
		Printed(t, PagePath("postgres"), `Rights needed \| to log in`)
		p := &Postgres{options: testserver.PostgresOptions{Own: true, Stock: !o.Tuned, TLS: o.TLS, Settings: o.Settings}}
		p.Primary = testserver.NeedPostgres(t, p.options)
		if !o.NoLogin { // which also works in a container, whose files are out of reach
			editFile(t, filepath.Join(p.Primary.Dir(), "pg_hba.conf"), func(text string) string {
				return "host all " + User + " 127.0.0.0/8 scram-sha-256\n" + text
			})
		}
		ExecSQL(t, "pgx", p.Primary.URL(), "SELECT pg_reload_conf()", "CREATE ROLE "+User+" LOGIN PASSWORD '"+Password+"'", "CREATE DATABASE app")
		d := &Deployment{Certs: p.Primary.Certs(), Servers: []Server{p.Primary}, Admin: p}
		if poolMode != "" {
			p.poolMode, p.poolerSettings = poolMode, o.Pooler
			p.Pooler = p.AddPooler(t, p.Primary)
			d.Servers = append(d.Servers, p.Pooler)
		}
		d.URL = loginURL("postgres", o.Route(d.Servers[len(d.Servers)-1].Addr())) + "/app"
		if o.NoLogin {
			d.URL = "postgres://postgres@" + o.Route(p.Primary.Addr()) + "/app?sslmode=disable"
		}
		d.FencedURL = d.URL
		return d
	}
}

// AddPooler starts a PgBouncer with the settings of Pooler before a server.
func (p *Postgres) AddPooler(t testing.TB, server *testserver.Postgres) *testserver.PgBouncer {
	t.Helper()
	added := &Postgres{Pooler: testserver.NeedPgBouncer(t, server, p.poolMode, append([]string{"admin_users = postgres"}, p.poolerSettings...)...)}
	editFile(t, filepath.Join(added.Pooler.Dir(), "users.txt"), func(string) string {
		return fmt.Sprintf("%q %q\n%q %[2]q\n", "postgres", Password, User)
	})
	added.EditPooler(t, "pgbouncer.ini", func(text string) string {
		return strings.Replace(text, "auth_type = trust", "auth_type = scram-sha-256", 1)
	})
	return added.Pooler
}

// pgxPoolClient reads the URL's passfile for each connection, as an application fetches a login token.
func pgxPoolClient(ctx context.Context, url string, opts []lock.SetupOption) (lock.Locker, io.Closer, error) {
	config, err := pgxpool.ParseConfig(url)
	if err != nil {
		return nil, nil, err
	}
	config.BeforeConnect = func(_ context.Context, c *pgx.ConnConfig) error {
		current, err := pgconn.ParseConfig(url)
		if err == nil {
			c.Password = current.Password
		}
		return err
	}
	pool, err := pgxpool.NewWithConfig(ctx, config)
	if err != nil {
		return nil, nil, err
	}
	l, err := postgres.New(ctx, pool, postgres.Options{}, opts...)
	return l, poolCloser{pool}, err
}

type poolCloser struct{ pool *pgxpool.Pool }

func (p poolCloser) Close() error {
	p.pool.Close()
	return nil
}
