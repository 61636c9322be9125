package sqltest

import (
	"context"
	"database/sql"
	"sync"
	"testing"
	"time"

	"github.com/interlock-go/lock/fence"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// hangUp cancels ctx during a statement, so that pgx closes the connection.
func hangUp(ctx context.Context, cancel func(), exec func(context.Context, string, ...any) (sql.Result, error)) error {
	defer time.AfterFunc(5*time.Millisecond, cancel).Stop()
	_, err := exec(ctx, "SELECT pg_sleep(10)")
	return err
}

// keepHangingUp breaks every connection that its goroutines get, until the test ends.
func keepHangingUp(t *testing.T, db *sql.DB, goroutines int) {
	var clients sync.WaitGroup
	t.Cleanup(clients.Wait)
	for range goroutines {
		clients.Go(func() {
			for t.Context().Err() == nil {
				if conn, err := db.Conn(t.Context()); err == nil {
					request, cancel := context.WithCancel(t.Context())
					_ = hangUp(request, cancel, conn.ExecContext)
					cancel()
					_ = conn.Close()
				}
			}
		})
	}
}

func TestFullPool_ClientsHangUp(t *testing.T) {
	t.Parallel()
	url := testserver.NeedPostgres(t, testserver.PostgresOptions{Own: true}).URL()
	must(t, fence.Postgres.Migrate(t.Context(), connect(t, "pgx", url)))

	// Nearly half of the connections that a waiter gets are broken, so a tenth of these calls get three in a row.
	t.Run("other calls succeed", func(t *testing.T) {
		db := connect(t, "pgx", url)
		db.SetMaxOpenConns(2)
		keepHangingUp(t, db, 6)
		for range 60 {
			must(t, fence.Postgres.Raise(expect.Context(t), db, "r", 5))
		}
	})

	// The application's own queries do not wait again, so they must not get a connection that broke in Write.
	t.Run("Write discards its connection", func(t *testing.T) {
		db := connect(t, "pgx", url)
		request, cancel := context.WithCancel(expect.Context(t))
		defer cancel()
		err := fence.Postgres.Write(request, db, "r", 5, func(tx *sql.Tx) error { return hangUp(request, cancel, tx.ExecContext) })
		if err == nil {
			t.Fatal("Write succeeded")
		}
		expect.Within(t, 10*time.Second, "a pool without the closed connection", func() bool { return db.Stats().OpenConnections == 0 })
	})
}
