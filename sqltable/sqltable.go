// Package sqltable keeps locks as rows of a table in Postgres, MySQL, MariaDB or SQLite,
// through your own [*sql.DB] and any driver. The locks survive a restart of the database,
// work through PgBouncer in transaction mode, and have fencing tokens.
//
//	locker, err := sqltable.New(ctx, db, sqltable.Postgres, sqltable.Options{Table: "locks.lease"})
//	if err != nil {
//		return err
//	}
//	defer locker.Close()
//	return lock.Do(ctx, locker, "report", func(ctx context.Context, _ *lock.Handle) error {
//		return build(ctx) // ctx ends if the lock is lost
//	})
//
// The user needs SELECT, INSERT, UPDATE and DELETE on the table. [New] creates the table if it
// may, and [Dialect.Schema] returns the statement for your own migrations. Limit the age of
// db's connections with SetConnMaxLifetime, so that the Locker follows a switchover. With pgx
// behind a transaction pooler, set default_query_exec_mode=exec.
//
// A lock can get a second holder after a failover to a replica that lagged, after a forward
// jump of the database's clock, or if a migration tool drops the table.
//
// # URL
//
// With [lock.Open] and one of these URLs, the Locker makes its own connections:
//
//	postgres+table://user:password@host/database    import lock/postgres
//	mysql+table://user:password@host/database       import lock/mysql
//
//	table=locks.lease    see Options.Table
//	prefix=interlock     see Options.Prefix
//
// A URL may also have the database's connection parameters, and those of [lock.Open], such as
// ttl. The TTL is from 1 s to 30 days. For a pgx pool, use postgres.NewTable.
//
// The manual has the limits, set-up, maintenance and errors:
// https://github.com/interlock-go/lock/blob/main/docs/backends/sqltable.md
package sqltable

import (
	"context"
	"database/sql"
	"fmt"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/storekit"
	"github.com/interlock-go/lock/internal/stores/leasetable"
)

// Dialect names a database.
type Dialect string

// The supported databases.
const (
	Postgres Dialect = "postgres"
	MySQL    Dialect = "mysql" // also MariaDB
	SQLite   Dialect = "sqlite"
)

var dialects = map[Dialect]*leasetable.Dialect{Postgres: leasetable.Postgres, MySQL: leasetable.MySQL, SQLite: leasetable.SQLite}

func (d Dialect) statements() (*leasetable.Dialect, error) {
	if dialects[d] == nil {
		return nil, fmt.Errorf("%w: unknown dialect %.20q (have postgres, mysql, sqlite)", lock.ErrInvalid, string(d))
	}
	return dialects[d], nil
}

// Schema returns the statement that creates the table, for your own migrations. On Postgres it is a DO
// block, which also revokes the rights of Supabase's roles anon and authenticated, as New does.
func (d Dialect) Schema(o Options) (string, error) {
	dialect, err := d.statements()
	if err != nil {
		return "", err
	}
	return dialect.Schema(o.Table)
}

// Options are the settings of the store.
type Options struct {
	// Table has the locks: "interlock_lease" if empty. It may name a schema, as in
	// "app.locks". The default schema is public on Postgres, whatever search_path says, and
	// the connection's database on MySQL. Prefer a schema that no migration tool manages,
	// as in "locks.lease": such a tool may drop a table that it does not know.
	Table string

	// Prefix separates Lockers: they exclude each other only under the same Prefix.
	// "interlock" if empty; at most 128 bytes.
	Prefix string
}

// New returns a Locker on db. It creates the table if that is missing. If the user lacks a
// right, the error is [lock.ErrRefused], with the statements for an administrator.
//
// The Locker keeps one of db's connections until Close, so that it can renew its locks
// while the application uses all others. So db must allow at least two. If that connection breaks,
// or the database pauses for a few seconds, the Locker waits for another one like any caller, and
// its locks can expire. So if long work can fill db, give the Locker a *sql.DB of its own.
//
// db must use autocommit, and an in-memory SQLite database is refused. A transaction that was left open
// on a connection in db is rolled back. If a driver or its wrapper hides whether there is one, each
// write is followed by a COMMIT instead, which costs a round trip. pgx, lib/pq, bun's pgdriver and
// MySQL's driver need none, also inside a wrapper that has their connection as a field.
//
// With MySQL's driver, set interpolateParams=true to save a round trip, and on MySQL itself
// innodb_lock_wait_timeout=1, so that calls can share a commit. Before MySQL 8.0 and MariaDB 10.6,
// or with binlog_format=STATEMENT, only renewals do, and Close can release no more than a few
// thousand locks in time.
//
// Drivers cancel a statement that times out, which can crash PgBouncer 1.18 while Postgres
// restarts.
func New(ctx context.Context, db *sql.DB, d Dialect, o Options, opts ...lock.SetupOption) (lock.Locker, error) {
	s, err := NewBackend(ctx, db, d, o)
	if err != nil {
		return nil, err
	}
	return storekit.NewLocker(s, opts)
}

// NewBackend returns the store behind [New], for [lock.New].
func NewBackend(ctx context.Context, db *sql.DB, d Dialect, o Options) (driver.Store, error) {
	dialect, err := d.statements()
	switch {
	case err != nil:
		return nil, fmt.Errorf("sqltable: %w", err)
	case ctx == nil || db == nil:
		return nil, fmt.Errorf("sqltable: %w: nil context or database", lock.ErrInvalid)
	case db.Stats().MaxOpenConnections == 1:
		return nil, fmt.Errorf("sqltable: %w: the Locker keeps a connection for renewals, and db allows only one: "+
			"raise SetMaxOpenConns, or open a second sql.DB without that limit", lock.ErrInvalid)
	}
	s, err := leasetable.Open(ctx, leasetable.Borrow(db), dialect, leasetable.Options(o))
	if err != nil {
		return nil, fmt.Errorf("sqltable: %w", err)
	}
	return s, nil
}
