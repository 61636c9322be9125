// Package postgres keeps locks in PostgreSQL, as session-level advisory locks, over
// github.com/jackc/pgx/v5. Its user only needs to log in: no table, no extension.
//
//	import pglock "github.com/interlock-go/lock/postgres"
//
//	locker, err := pglock.New(ctx, pool, pglock.Options{})
//
// # How it works
//
// An advisory lock belongs to the session that took it, and ends with it. A Locker has its
// own sessions, which no other statement uses. The server ends a session that has been
// silent for the TTL (since PostgreSQL 14), and the Locker pings it. That makes a session a
// lease.
//
// With [lock.WithToken] a lock has a token: a position in the WAL, which is on disk
// when Acquire returns ([lock.FencingDurable]). docs/backends/postgres.md says more.
//
// # How it waits
//
// A waiter first becomes the first in line, which keeps others out, and then takes the lock. It
// blocks at the server if it has a session to itself, and polls otherwise: see
// [Options.MaxWaiters]. Only the first in line keeps its place, so FIFO is not promised.
//
// # What breaks it
//
// Each primary has its own locks. So after a failover a lock can have a holder at the old
// primary and another at the new one, until the old sessions end. If the new primary did
// not have the whole WAL, tokens go backwards: then raise token_base. A standby, and
// PgBouncer in any mode but session, are refused.
//
// If the server's wall clock jumps forward, a holder that is stopped or cut off at that
// moment can have its lock at the same time as another.
//
// Each database has its own locks, even on the same server.
//
// The server identifies a lock by a 64-bit hash of the prefix and the name. Two names with
// the same hash exclude each other.
//
// # URL and options
//
//	postgres://user:password@h1:5432,h2:5432/database
//
//	prefix=interlock          see Options.Prefix; also spelled lock_prefix
//	lock_max_waiters=8        see Options.MaxWaiters; 0 for none, automatic if left out
//
// It also takes the parameters of libpq and pgx, such as sslmode or host=/socket/directory,
// and those of every Locker: see [lock.Open]. The TTL is from 1 s to 24 h, and cannot be
// changed while a lock is held. A Locker can use at most four different TTLs at a time.
//
// # Behind a transaction pooler
//
// The scheme postgres+table, and [NewTable], keep locks in a table instead: see package
// [github.com/interlock-go/lock/sqltable].
//
// # In a transaction
//
// For work in the same database, [InTx] takes a lock that belongs to the work's own
// transaction. The lock cannot end before the transaction does, so no token is needed.
// [InSQLTx] does the same for database/sql and GORM.
package postgres

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/storekit"
)

// Options are the settings of the store.
type Options struct {
	// Prefix separates Lockers: they exclude each other only under the same Prefix.
	// "interlock" if empty; at most 128 bytes, without a zero byte.
	Prefix string

	// MaxWaiters limits the extra connections on which a Locker waits for locks, or holds locks
	// that it has waited for. Further waiters poll. A negative number stands for none. With 0,
	// waiters open up to 8 while less than a third of the server's connections are in use, and
	// none behind a pooler.
	MaxWaiters int

	// Logger gets a warning when the server's timeline has changed, as after a
	// failover; slog.Default() if nil.
	Logger *slog.Logger
}

const (
	defaultPrefix     = "interlock"
	maxPrefixLen      = 128
	defaultMaxWaiters = 8
	maxTTLs           = 4
	minTTL            = time.Second
	maxTTL            = 24 * time.Hour
)

func (o *Options) check() error {
	if o.Prefix == "" {
		o.Prefix = defaultPrefix
	}
	if len(o.Prefix) > maxPrefixLen {
		return fmt.Errorf("%w: prefix of %d bytes exceeds the maximum of %d", lock.ErrInvalid, len(o.Prefix), maxPrefixLen)
	}
	for i := range len(o.Prefix) {
		if o.Prefix[i] == 0 {
			return fmt.Errorf("%w: prefix contains a zero byte", lock.ErrInvalid)
		}
	}
	if o.Logger == nil {
		o.Logger = slog.Default()
	}
	return nil
}

// New returns a Locker for pool's database. It takes no connection from the pool, but
// makes its own, with the pool's configuration and its BeforeConnect. Within ctx it makes
// the first one, and checks what the server can do.
//
// A nil pool and bad Options are [lock.ErrInvalid]; a standby, and a pooler that
// does not keep sessions apart, are [lock.ErrUnsupported]; a server that does
// not answer is [lock.ErrUnavailable].
func New(ctx context.Context, pool *pgxpool.Pool, o Options, opts ...lock.SetupOption) (lock.Locker, error) {
	st, err := NewBackend(ctx, pool, o)
	if err != nil {
		return nil, err
	}
	return storekit.NewLocker(st, opts)
}

// NewBackend returns the store behind [New], for [lock.New].
func NewBackend(ctx context.Context, pool *pgxpool.Pool, o Options) (driver.Store, error) {
	st, err := storeFromPool(ctx, pool, o)
	if err != nil {
		return nil, fmt.Errorf("postgres: %w", err)
	}
	return st, nil
}

func storeFromPool(ctx context.Context, pool *pgxpool.Pool, o Options) (*store, error) {
	if ctx == nil || pool == nil {
		return nil, fmt.Errorf("%w: nil context or pool", lock.ErrInvalid)
	}
	config := pool.Config()
	return newStore(ctx, o, func(ctx context.Context) (*pgconn.Config, error) {
		c := config.ConnConfig.Copy()
		if err := callBeforeConnect(ctx, config.BeforeConnect, c); err != nil {
			return nil, err
		}
		return &c.Config, nil
	})
}
