package sqltest

import (
	"context"
	"database/sql"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/fence"
	"github.com/interlock-go/lock/fence/pgxfence"
	"github.com/interlock-go/lock/internal/harness/testserver"
)

// fencedCall runs inside in a fenced transaction. inside may check that transaction again.
type fencedCall func(ctx context.Context, resource string, token lock.Token, inside func(tx openTx) error) error

// openTx is a transaction that has passed its check.
type openTx struct {
	recheck map[string]func() error // Check and CheckShared
	sql     *sql.Tx                 // one of these is set
	pgx     pgx.Tx
}

func (tx openTx) exec(ctx context.Context, statement string) (err error) {
	if tx.sql != nil {
		_, err = tx.sql.ExecContext(ctx, statement)
	} else {
		_, err = tx.pgx.Exec(ctx, statement)
	}
	return err
}

func (tx openTx) number(ctx context.Context, query string) (n int, err error) {
	if tx.sql != nil {
		err = tx.sql.QueryRowContext(ctx, query).Scan(&n)
	} else {
		err = tx.pgx.QueryRow(ctx, query).Scan(&n)
	}
	return n, err
}

// fencedCalls has Write, WriteShared, Check and CheckShared on one pool.
type fencedCalls map[string]fencedCall

func writeNothing(openTx) error { return nil }

// sharedServer is a database, and one way to reach it.
type sharedServer struct {
	dialect     fence.SQL
	driver, dsn string
	otherDSN    string // another database on the server
	native      bool   // through pgxfence
	carts       bool   // Write and Check stand for WriteAll and CheckAll
	admin       *sql.DB
	waiters     string // counts the transactions that wait for a lock
}

func (s sharedServer) open(t *testing.T, connections int, idle time.Duration) fencedCalls {
	if s.native {
		config, err := pgxpool.ParseConfig(s.dsn)
		must(t, err)
		config.MaxConns = int32(connections)
		pool, err := pgxpool.NewWithConfig(t.Context(), config)
		must(t, err)
		t.Cleanup(pool.Close)
		f := pgxfence.Fence{}.IdleTimeout(idle)
		write, check := f.Write, f.Check
		if s.carts {
			write = writeInCart(f.WriteAll)
			check = func(ctx context.Context, tx pgx.Tx, resource string, token lock.Token) error {
				return f.CheckAll(ctx, tx, inCart(resource, token))
			}
		}
		return callsOn(pgxfence.Beginner(pool), write, f.WriteShared, check, f.CheckShared,
			func(ctx context.Context, inside func(pgx.Tx) error) error { return pgx.BeginFunc(ctx, pool, inside) })
	}
	d := &database{SQL: s.dialect.IdleTimeout(idle), DB: connect(t, s.driver, s.dsn)}
	d.SetMaxOpenConns(connections)
	d.SetMaxIdleConns(connections)
	write, check := d.Write, d.Check
	if s.carts {
		write = writeInCart(d.WriteAll)
		check = func(ctx context.Context, tx *sql.Tx, resource string, token lock.Token) error {
			return d.CheckAll(ctx, tx, inCart(resource, token))
		}
	}
	return callsOn(d.DB, write, d.WriteShared, check,
		func(ctx context.Context, tx *sql.Tx, resource string, token lock.Token) error {
			return d.CheckShared(ctx, struct{ *sql.Tx }{tx}, resource, token)
		},
		func(ctx context.Context, inside func(*sql.Tx) error) error {
			return d.in(ctx, sql.LevelDefault, inside)
		})
}

type (
	writeFunc[DB, Tx any] = func(context.Context, DB, string, lock.Token, func(Tx) error) error
	checkFunc[Tx any]     = func(context.Context, Tx, string, lock.Token) error
)

func callsOn[DB, Tx any](db DB, write, writeShared writeFunc[DB, Tx], check, checkShared checkFunc[Tx], transact func(context.Context, func(Tx) error) error) fencedCalls {
	call := func(write writeFunc[DB, Tx]) fencedCall {
		return func(ctx context.Context, resource string, token lock.Token, inside func(openTx) error) error {
			return write(ctx, db, resource, token, func(tx Tx) error {
				open := openTx{recheck: map[string]func() error{
					"Check":       func() error { return check(ctx, tx, resource, token) },
					"CheckShared": func() error { return checkShared(ctx, tx, resource, token) },
				}}
				open.sql, _ = any(tx).(*sql.Tx)
				open.pgx, _ = any(tx).(pgx.Tx)
				return inside(open)
			})
		}
	}
	own := func(check checkFunc[Tx]) fencedCall {
		return call(func(ctx context.Context, _ DB, resource string, token lock.Token, inside func(Tx) error) error {
			return transact(ctx, func(tx Tx) error {
				if err := check(ctx, tx, resource, token); err != nil {
					return err
				}
				return inside(tx)
			})
		})
	}
	return fencedCalls{"Write": call(write), "WriteShared": call(writeShared), "Check": own(check), "CheckShared": own(checkShared)}
}

const postgresWaiters = "SELECT count(*) FROM pg_locks WHERE NOT granted"

// sharedPostgres connects with no more rights than the fence needs.
func sharedPostgres(t *testing.T) (sharedServer, *testserver.Postgres) {
	p := testserver.NeedPostgres(t, testserver.PostgresOptions{Own: true, Settings: []string{"deadlock_timeout=100ms"}})
	admin := connect(t, "pgx", p.URL())
	exec(t, admin, "CREATE ROLE app LOGIN; CREATE TABLE data (n int);"+fence.Postgres.Schema()+"; GRANT SELECT, INSERT, UPDATE ON data, interlock_fence TO app")
	return sharedServer{
		dialect: fence.Postgres, driver: "pgx", admin: admin,
		dsn:      "postgres://app@" + p.Addr() + "/postgres?sslmode=disable",
		otherDSN: "postgres://postgres@" + p.Addr() + "/other",
		waiters:  postgresWaiters,
	}, p
}

func sharedMySQL(t *testing.T, o testserver.MariaDBOptions) sharedServer {
	dsn := testserver.NeedMariaDBWith(t, o).DSN()
	admin := connect(t, "mysql", dsn)
	exec(t, admin, fence.MySQL.Schema())
	exec(t, admin, "CREATE TABLE data (n int)")
	if o.MySQL {
		exec(t, admin, "CREATE USER app")
		exec(t, admin, "GRANT SELECT, INSERT, UPDATE ON interlock_fence TO app")
		exec(t, admin, "GRANT SELECT, INSERT, UPDATE ON data TO app")
	}
	return sharedServer{
		dialect: fence.MySQL, driver: "mysql", admin: admin,
		dsn:      strings.Replace(dsn, "root@", "app@", 1) + "?timeout=1m",
		otherDSN: strings.Replace(dsn, "/test", "/other", 1),
		waiters:  "SELECT `count` FROM information_schema.innodb_metrics WHERE name = 'lock_row_lock_current_waits'",
	}
}
