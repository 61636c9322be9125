package sqltest

import (
	"cmp"
	"context"
	"database/sql"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jmoiron/sqlx"
	_ "github.com/lib/pq"
	"github.com/uptrace/bun"
	"github.com/uptrace/bun/dialect/mysqldialect"
	"github.com/uptrace/bun/dialect/pgdialect"
	_ "github.com/uptrace/bun/driver/pgdriver"
	"gorm.io/driver/mysql"
	"gorm.io/driver/postgres"
	"gorm.io/gorm"
	"gorm.io/gorm/logger"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/fence"
	"github.com/interlock-go/lock/fence/pgxfence"
	pglock "github.com/interlock-go/lock/postgres"
	"github.com/interlock-go/lock/sqltable"
)

// library is one way in which a program reaches its database.
type library struct {
	name, driver string
	parameters   string // appended to the DSN
	open         func(t *testing.T, d *database) *libraryClient
}

const simpleProtocol = "&default_query_exec_mode=simple_protocol"

var (
	postgresLibraries = []library{
		{"pgx", "pgx", "", withPgx},
		{"pgx simple", "pgx", simpleProtocol, withPgx},
		{"pgx stdlib", "pgx", "", withSQL},
		{"pgx stdlib simple", "pgx", simpleProtocol, withSQL},
		{"pq", "postgres", "", withSQL},
		{"sqlx on binary pq", "postgres", "&binary_parameters=yes", withSqlx},
		{"GORM", "pgx", "", withGORM(false)},
		{"GORM prepared", "pgx", "", withGORM(true)},
		{"bun on pgdriver", "pg", "&read_timeout=2m", withBun},
		{"bun on pgx", "pgx", "", withBun},
	}
	mysqlLibraries = []library{
		{"sql", "mysql", "", withSQL},
		{"sql interpolated", "mysql", "?interpolateParams=true", withSQL},
		{"sqlx with found rows", "mysql", "?clientFoundRows=true", withSqlx},
		{"GORM interpolated", "mysql", "?interpolateParams=true", withGORM(false)},
		{"GORM prepared", "mysql", "", withGORM(true)},
		{"bun", "mysql", "", withBun},
	}
	sqliteLibraries = []library{
		{"sqlx", "sqlite", "", withSqlx},
		{"GORM", "sqlite", "", withGORM(false)},
		{"GORM prepared", "sqlite", "", withGORM(true)},
	}
)

// libraryClient makes the calls that docs/fencing.md lists for a library.
type libraryClient struct {
	*database   // for what a test prepares and observes
	transact    func(ctx context.Context, f func(libraryTx) error) error
	write       fencedWrite
	writeShared fencedWrite
	migrate     func(ctx context.Context, table string) error
	lockTable   func(ctx context.Context, o sqltable.Options) (lock.Locker, error)
}

type fencedWrite func(ctx context.Context, resource string, token lock.Token, f func(libraryTx) error) error

// libraryTx is an open transaction. Its queries have question marks.
type libraryTx struct {
	exec        func(statement string, args ...any) error
	scan        func(dest any, query string, args ...any) error
	check       func(ctx context.Context, resource string, token lock.Token) error
	checkShared func(ctx context.Context, resource string, token lock.Token) error
	checkAll    func(ctx context.Context, tokens map[string]lock.Token) error
	lock        func(ctx context.Context, name string) error
}

// checkFirst is a fencedWrite in a transaction that the library begins.
func (c *libraryClient) checkFirst(ctx context.Context, resource string, token lock.Token, f func(libraryTx) error) error {
	return c.transact(ctx, func(tx libraryTx) error {
		if err := tx.check(ctx, resource, token); err != nil {
			return err
		}
		return f(tx)
	})
}

func (c *libraryClient) checkSharedFirst(ctx context.Context, resource string, token lock.Token, f func(libraryTx) error) error {
	return c.transact(ctx, func(tx libraryTx) error {
		if err := tx.checkShared(ctx, resource, token); err != nil {
			return err
		}
		return f(tx)
	})
}

func (d *database) rebind(query string) string {
	if d.SQL == fence.Postgres {
		return sqlx.Rebind(sqlx.DOLLAR, query)
	}
	return query
}

func withPgx(t *testing.T, d *database) *libraryClient {
	pool, err := pgxpool.New(t.Context(), d.dsn+"&pool_max_conns=8")
	must(t, err)
	t.Cleanup(pool.Close)
	adapt := func(ctx context.Context, f func(libraryTx) error) func(pgx.Tx) error {
		return func(tx pgx.Tx) error {
			return f(libraryTx{
				exec: func(statement string, args ...any) error {
					_, err := tx.Exec(ctx, d.rebind(statement), args...)
					return err
				},
				scan: func(dest any, query string, args ...any) error {
					return tx.QueryRow(ctx, d.rebind(query), args...).Scan(dest)
				},
				check: func(ctx context.Context, resource string, token lock.Token) error {
					return pgxfence.Check(ctx, tx, resource, token)
				},
				checkShared: func(ctx context.Context, resource string, token lock.Token) error {
					return pgxfence.CheckShared(ctx, tx, resource, token)
				},
				checkAll: func(ctx context.Context, tokens map[string]lock.Token) error {
					return pgxfence.CheckAll(ctx, tx, tokens)
				},
				lock: func(ctx context.Context, name string) error { return pglock.InTx(ctx, tx, "", name) },
			})
		}
	}
	return &libraryClient{
		database: d,
		transact: func(ctx context.Context, f func(libraryTx) error) error {
			return pgx.BeginFunc(ctx, pool, adapt(ctx, f))
		},
		write: func(ctx context.Context, resource string, token lock.Token, f func(libraryTx) error) error {
			return pgxfence.Write(ctx, pool, resource, token, adapt(ctx, f))
		},
		writeShared: func(ctx context.Context, resource string, token lock.Token, f func(libraryTx) error) error {
			return pgxfence.WriteShared(ctx, pool, resource, token, adapt(ctx, f))
		},
		migrate: func(ctx context.Context, table string) error { return pgxfence.Table(table).Migrate(ctx, pool) },
		lockTable: func(ctx context.Context, o sqltable.Options) (lock.Locker, error) {
			return pglock.NewTable(ctx, pool, o)
		},
	}
}

// adapt takes any transaction of database/sql. rebind gives a query the placeholders of tx.
func (d *database) adapt(ctx context.Context, tx fence.Tx, rebind func(string) string) libraryTx {
	return libraryTx{
		exec: func(statement string, args ...any) error {
			_, err := tx.ExecContext(ctx, rebind(statement), args...)
			return err
		},
		scan: func(dest any, query string, args ...any) error {
			rows, err := tx.QueryContext(ctx, rebind(query), args...)
			if err != nil {
				return err
			}
			defer rows.Close()
			rows.Next()
			return cmp.Or(rows.Err(), rows.Scan(dest))
		},
		check: func(ctx context.Context, resource string, token lock.Token) error {
			return d.CheckTx(ctx, tx, resource, token)
		},
		checkShared: func(ctx context.Context, resource string, token lock.Token) error {
			return d.CheckShared(ctx, tx, resource, token)
		},
		checkAll: func(ctx context.Context, tokens map[string]lock.Token) error { return d.CheckAll(ctx, tx, tokens) },
		lock:     func(ctx context.Context, name string) error { return pglock.InSQLTx(ctx, tx, "", name) },
	}
}

func withSQL(_ *testing.T, d *database) *libraryClient {
	dialects := map[fence.SQL]sqltable.Dialect{fence.Postgres: sqltable.Postgres, fence.MySQL: sqltable.MySQL, fence.SQLite: sqltable.SQLite}
	adapt := func(ctx context.Context, f func(libraryTx) error) func(*sql.Tx) error {
		return func(tx *sql.Tx) error { return f(d.adapt(ctx, tx, d.rebind)) }
	}
	return &libraryClient{
		database: d,
		transact: func(ctx context.Context, f func(libraryTx) error) error {
			return d.in(ctx, sql.LevelDefault, adapt(ctx, f))
		},
		write: func(ctx context.Context, resource string, token lock.Token, f func(libraryTx) error) error {
			return d.Write(ctx, d.DB, resource, token, adapt(ctx, f))
		},
		writeShared: func(ctx context.Context, resource string, token lock.Token, f func(libraryTx) error) error {
			return d.WriteShared(ctx, d.DB, resource, token, adapt(ctx, f))
		},
		migrate: func(ctx context.Context, table string) error { return d.Table(table).Migrate(ctx, d.DB) },
		lockTable: func(ctx context.Context, o sqltable.Options) (lock.Locker, error) {
			return sqltable.New(ctx, d.DB, dialects[d.SQL], o)
		},
	}
}

func withSqlx(t *testing.T, d *database) *libraryClient {
	c, db := withSQL(t, d), sqlx.NewDb(d.DB, d.driver)
	c.transact = func(ctx context.Context, f func(libraryTx) error) error {
		tx, err := db.BeginTxx(ctx, nil)
		if err != nil {
			return err
		}
		defer tx.Rollback()
		if err := f(d.adapt(ctx, tx, tx.Rebind)); err != nil {
			return err
		}
		return tx.Commit()
	}
	return c
}

func openGORM(t *testing.T, d *database, prepare bool) *gorm.DB {
	// SQLite accepts the MySQL dialect of these statements, and GORM's own driver needs cgo.
	dialect := mysql.New(mysql.Config{Conn: d.DB, SkipInitializeWithVersion: d.SQL == fence.SQLite})
	if d.SQL == fence.Postgres {
		dialect = postgres.New(postgres.Config{Conn: d.DB})
	}
	db, err := gorm.Open(dialect, &gorm.Config{PrepareStmt: prepare, Logger: logger.Discard})
	must(t, err)
	return db
}

// GORM passes a plain *sql.Tx, or with PrepareStmt a wrapper that prepares every statement.
func withGORM(prepare bool) func(*testing.T, *database) *libraryClient {
	return func(t *testing.T, d *database) *libraryClient {
		c, db := withSQL(t, d), openGORM(t, d, prepare)
		c.transact = func(ctx context.Context, f func(libraryTx) error) error {
			return db.WithContext(ctx).Transaction(func(tx *gorm.DB) error {
				adapted := d.adapt(ctx, tx.Statement.ConnPool.(fence.Tx), d.rebind)
				adapted.exec = func(statement string, args ...any) error { return tx.Exec(statement, args...).Error }
				return f(adapted)
			})
		}
		return c
	}
}

func openBun(d *database) *bun.DB {
	if d.SQL == fence.Postgres {
		return bun.NewDB(d.DB, pgdialect.New())
	}
	return bun.NewDB(d.DB, mysqldialect.New())
}

func withBun(t *testing.T, d *database) *libraryClient {
	c, db := withSQL(t, d), openBun(d)
	c.transact = func(ctx context.Context, f func(libraryTx) error) error {
		return db.RunInTx(ctx, nil, func(ctx context.Context, tx bun.Tx) error {
			return f(d.adapt(ctx, tx, func(query string) string { return query }))
		})
	}
	return c
}
