package pgxfence_test

import (
	"database/sql"
	"errors"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/interlock-go/lock/fence"
	"github.com/interlock-go/lock/fence/pgxfence"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func TestWrite_FunctionEndsTheTransaction_ErrorSaysSo(t *testing.T) {
	url := testserver.NeedPostgres(t, testserver.PostgresOptions{}).URL()
	ctx := expect.Context(t)
	pool, err := pgxpool.New(ctx, url)
	expect.OK(t, err)
	defer pool.Close()
	db := stdlib.OpenDBFromPool(pool)
	defer db.Close()
	expect.OK(t, fence.Postgres.Migrate(ctx, db))
	for name, err := range map[string]error{
		"sql Rollback": fence.Postgres.Write(ctx, db, t.Name(), 1, (*sql.Tx).Rollback),
		"sql Commit":   fence.Postgres.Write(ctx, db, t.Name(), 1, (*sql.Tx).Commit),
		"pgx Rollback": pgxfence.Write(ctx, pool, t.Name(), 1, func(tx pgx.Tx) error { return tx.Rollback(ctx) }),
		"pgx Commit":   pgxfence.Write(ctx, pool, t.Name(), 1, func(tx pgx.Tx) error { return tx.Commit(ctx) }),
	} {
		if !errors.Is(err, fence.ErrUnconfirmed) || !strings.Contains(err.Error(), "remove that call") {
			t.Errorf("%s: got %v, want ErrUnconfirmed with the remedy", name, err)
		}
	}
}
