// Package pgtable opens the SQL table store on Postgres, from a pool or from a postgres+table:// URL.
package pgtable

import (
	"context"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/stores/leasetable"
	"github.com/interlock-go/lock/postgres/internal/pgconnect"
	"github.com/interlock-go/lock/postgres/internal/pgerr"
)

// Open returns a store with connections of its own, which have a pool's configuration.
func Open(ctx context.Context, config *pgxpool.Config, o leasetable.Options) (driver.Store, error) {
	return leasetable.Open(ctx, tableSource(ctx, config), leasetable.Postgres, o)
}

// tableConns is the most connections of a table store. Statements share them in batches.
const tableConns = 4

func tableSource(ctx context.Context, config *pgxpool.Config) leasetable.Source {
	source := pgconnect.TableSource(config, tableConns)
	source.OpenError = func(err error) error { return pgerr.ClassifyOpen(pgerr.ClassifyLogin(ctx, err)) }
	if pgconnect.ListsSeveral(&config.ConnConfig.Config) {
		source.Watch = func(ctx context.Context, s *leasetable.Store) { watchTable(ctx, config, s) }
	}
	return source
}
