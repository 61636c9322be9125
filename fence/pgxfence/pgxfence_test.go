package pgxfence

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/fence"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

var must = expect.OK

func TestCheck(t *testing.T) {
	s := testserver.NeedPostgres(t, testserver.PostgresOptions{Own: true})
	db, err := pgxpool.New(t.Context(), s.URL())
	must(t, err)
	t.Cleanup(db.Close)
	var instances sync.WaitGroup
	for range 8 { // they start at once
		instances.Go(func() {
			if err := Migrate(t.Context(), db); err != nil {
				t.Error(err)
			}
		})
	}
	instances.Wait()
	must(t, Raise(t.Context(), db, "r", 5))
	must(t, Raise(t.Context(), db, "r", 5))
	var stale *fence.StaleError
	if err := Raise(t.Context(), db, "r", 4); !errors.As(err, &stale) || *stale != (fence.StaleError{Resource: "r", Presented: 4, Highest: 5}) {
		t.Errorf("4 after 5: %v", err)
	}
	if err := Raise(t.Context(), db, "r", 0); !errors.Is(err, lock.ErrNoToken) {
		t.Errorf("no token: %v", err)
	}

	// Writers race. The result must consist of exactly the accepted writes.
	_, err = db.Exec(t.Context(), "CREATE TABLE stock AS SELECT 1000 AS n")
	must(t, err)
	var newest, accepted atomic.Int64
	newest.Store(10)
	var wg sync.WaitGroup
	for w := range 6 {
		wg.Go(func() {
			for range 50 {
				token := newest.Load()
				if w == 0 {
					token = newest.Add(1)
				}
				err := pgx.BeginFunc(context.WithoutCancel(t.Context()), db, func(tx pgx.Tx) error {
					if err := Check(t.Context(), tx, "r", lock.Token(token)); err != nil {
						return err
					}
					var n int
					if err := tx.QueryRow(t.Context(), "SELECT n FROM stock").Scan(&n); err != nil {
						return err
					}
					_, err := tx.Exec(t.Context(), "UPDATE stock SET n = $1", n-1)
					return err
				})
				switch {
				case err == nil:
					accepted.Add(1)
				case !errors.Is(err, fence.ErrStale):
					t.Error(err)
				}
			}
		})
	}
	wg.Wait()
	var n int64
	must(t, db.QueryRow(t.Context(), "SELECT n FROM stock").Scan(&n))
	if 1000-n != accepted.Load() || accepted.Load() == 0 {
		t.Errorf("%d were accepted, and the stock shows %d", accepted.Load(), 1000-n)
	}
}
