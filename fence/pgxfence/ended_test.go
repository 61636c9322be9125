package pgxfence_test

import (
	"context"
	"database/sql"
	"errors"
	"strings"
	"testing"
	"time"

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

func TestWrite_FunctionCommitsAndFails_IsUnconfirmed(t *testing.T) {
	t.Parallel()
	pool, err := pgxpool.New(t.Context(), testserver.NeedPostgres(t, testserver.PostgresOptions{}).URL())
	expect.OK(t, err)
	t.Cleanup(pool.Close)
	db := stdlib.OpenDBFromPool(pool)
	t.Cleanup(func() { _ = db.Close() })
	expect.OK(t, fence.Postgres.Migrate(expect.Context(t), db))
	type function = func(commit func() error) error
	writes := map[string]func(ctx context.Context, resource string, fn function) error{
		"sql": func(ctx context.Context, resource string, fn function) error {
			return fence.Postgres.Write(ctx, db, resource, 1, func(tx *sql.Tx) error { return fn(tx.Commit) })
		},
		"pgx statement": func(ctx context.Context, resource string, fn function) error {
			return pgxfence.Write(ctx, pool, resource, 1, func(tx pgx.Tx) error {
				return fn(func() error { _, err := tx.Exec(ctx, "COMMIT"); return err })
			})
		},
		"pgx": func(ctx context.Context, resource string, fn function) error {
			return pgxfence.Write(ctx, pool, resource, 1, func(tx pgx.Tx) error { return fn(func() error { return tx.Commit(ctx) }) })
		},
	}
	own := errors.New("the function's error")
	for driver, write := range writes {
		for name, c := range map[string]struct {
			commits, cancels bool
			lasts            time.Duration // after the end of ctx; Write rolls back after 5 s
			result, want     error
		}{
			"fails":                   {result: own, want: own},
			"commits and fails":       {commits: true, result: own, want: own},
			"commits, ctx ends":       {commits: true, cancels: true, want: context.Canceled},
			"outlasts ctx":            {cancels: true, lasts: 6 * time.Second, result: own, want: own},
			"commits and outlasts it": {commits: true, cancels: true, lasts: 6 * time.Second, result: own, want: own},
		} {
			if c.lasts > 0 && driver == "pgx statement" { // Write can no longer ask the server
				continue
			}
			t.Run(driver+" "+name, func(t *testing.T) {
				t.Parallel()
				ctx, cancel := context.WithCancel(expect.Context(t))
				defer cancel()
				err := write(ctx, t.Name(), func(commit func() error) error {
					if c.commits {
						expect.OK(t, commit())
					}
					if c.cancels {
						cancel()
					}
					time.Sleep(c.lasts)
					return c.result
				})
				if !errors.Is(err, c.want) || errors.Is(err, fence.ErrUnconfirmed) != c.commits {
					t.Errorf("got %v, want %v, and ErrUnconfirmed only after a commit", err, c.want)
				}
			})
		}
	}
}
