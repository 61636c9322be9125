package postgres

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/storekit"
	"github.com/interlock-go/lock/internal/storekit/connhint"
	"github.com/interlock-go/lock/internal/stores/leasetable"
	"github.com/interlock-go/lock/postgres/internal/pgtable"
	"github.com/interlock-go/lock/sqltable"
)

// NewTable returns a Locker that keeps its locks in a table of pool's database, as package
// [sqltable] describes. It works behind any pooler. It takes no connection from the pool,
// but makes up to four of its own, with the pool's configuration and connect hooks. While it holds
// locks, it also keeps one to each standby among the pool's hosts.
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
	s, err := pgtable.Open(ctx, pool.Config(), leasetable.Options(o))
	if err != nil {
		return nil, fmt.Errorf("postgres: %w", connhint.ForClient(err))
	}
	return s, nil
}
