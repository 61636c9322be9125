package postgres

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/storekit"
	"github.com/interlock-go/lock/internal/storekit/checkup"
	"github.com/interlock-go/lock/internal/storekit/leasetable"
	"github.com/interlock-go/lock/internal/storekit/pgurl"
	"github.com/interlock-go/lock/internal/storekit/urltls"
	"github.com/interlock-go/lock/postgres/internal/pgconnect"
	"github.com/interlock-go/lock/sqltable"
)

func init() { driver.Register(openTable, "postgres+table", "postgresql+table") }

// tableConns is the most connections of a table store. Statements share them in batches.
const tableConns = 4

// NewTable returns a Locker that keeps its locks in a table of pool's database, as package
// [sqltable] describes. It works behind any pooler. It takes no connection from the pool,
// but makes up to four of its own, with the pool's configuration and connect hooks.
func NewTable(ctx context.Context, pool *pgxpool.Pool, o sqltable.Options, opts ...lock.SetupOption) (lock.Locker, error) {
	s, err := NewTableBackend(ctx, pool, o)
	if err != nil {
		return nil, err
	}
	return storekit.NewLocker(s, opts)
}

// NewTableBackend returns the store behind [NewTable], for [lock.New].
func NewTableBackend(ctx context.Context, pool *pgxpool.Pool, o sqltable.Options) (driver.Store, error) {
	if ctx == nil || pool == nil {
		return nil, fmt.Errorf("postgres: %w: nil context or pool", lock.ErrInvalid)
	}
	s, err := newTableStore(ctx, pool.Config(), leasetable.Options(o))
	if err != nil {
		return nil, fmt.Errorf("postgres: %w", err)
	}
	return s, nil
}

func openTable(ctx context.Context, u *driver.URL) (driver.Store, error) {
	o, settings := leasetable.ReadURL(u), pgurl.Read(u)
	if err := u.Check(); err != nil {
		return nil, err
	}
	config, err := settings.PoolConfig()
	if err != nil {
		return nil, fmt.Errorf("%w: URL: %w", lock.ErrInvalid, err)
	}
	s, err := newTableStore(ctx, config, o, settings.Findings(&config.ConnConfig.Config)...)
	if cause := settings.PassfileError(&config.ConnConfig.Config); cause != nil && isLoginFailure(err) {
		return nil, fmt.Errorf("login failed without a password: %w", cause)
	}
	return s, err
}

func newTableStore(ctx context.Context, config *pgxpool.Config, o leasetable.Options, urlFindings ...checkup.Finding) (driver.Store, error) {
	source := pgconnect.TableSource(config, tableConns)
	source.URLFindings = urlFindings
	source.OpenError = func(err error) error {
		if urltls.IsLasting(err) {
			return err
		}
		return classifyOpenError(classifyConnectError(ctx, err))
	}
	return leasetable.Open(ctx, source, leasetable.Postgres, o)
}
