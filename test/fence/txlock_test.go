package sqltest

import (
	"context"
	"database/sql"
	"errors"
	"testing"
	"time"

	"gorm.io/driver/postgres"
	"gorm.io/gorm"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
	pglock "github.com/interlock-go/lock/postgres"
)

// GORM passes a plain *sql.Tx, or with PrepareStmt a wrapper that prepares every statement.
func TestTransactionLock(t *testing.T) {
	t.Parallel()
	url := testserver.NeedPostgres(t, testserver.PostgresOptions{Own: true}).URL()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	locker, err := lock.Open(ctx, url)
	must(t, err)
	defer locker.Close()
	pool, err := sql.Open("pgx", url+"&lock_timeout=7s")
	must(t, err)
	defer pool.Close()
	if err := pglock.InSQLTx(ctx, (*sql.Tx)(nil), "", "n"); !errors.Is(err, lock.ErrInvalid) {
		t.Errorf("nil transaction: got %v, want ErrInvalid", err)
	}
	for name, prepare := range map[string]bool{"plain": false, "prepared": true} {
		db, err := gorm.Open(postgres.New(postgres.Config{Conn: pool}), &gorm.Config{PrepareStmt: prepare})
		must(t, err)
		take := func(ctx context.Context, tx *gorm.DB) error {
			return pglock.InSQLTx(ctx, tx.Statement.ConnPool.(pglock.SQLTx), "", name)
		}
		holder, err := locker.Acquire(ctx, name)
		must(t, err)
		tx, done := db.WithContext(ctx).Begin(), make(chan error, 1)
		must(t, tx.Error)
		go func() { done <- take(ctx, tx) }()
		expect.Within(t, 30*time.Second, "the transaction has waited for several slices", func() bool {
			var waits bool
			must(t, pool.QueryRowContext(ctx, "SELECT count(*) > 0 FROM pg_stat_activity WHERE wait_event = 'advisory' AND query_start > xact_start + '1.1s'").Scan(&waits))
			return waits || len(done) > 0
		})
		if len(done) > 0 {
			t.Fatalf("%s: returned while the lock was held: %v", name, <-done)
		}
		must(t, holder.Release(ctx))
		must(t, <-done)
		if _, err := locker.TryAcquire(ctx, name); !errors.Is(err, lock.ErrHeld) {
			t.Errorf("%s: during the transaction: got %v, want ErrHeld", name, err)
		}
		var timeout string
		if must(t, tx.Raw("SHOW lock_timeout").Scan(&timeout).Error); timeout != "7s" {
			t.Errorf("%s: lock_timeout is %s, want 7s", name, timeout)
		}
		must(t, tx.Commit().Error)
		_, err = locker.TryAcquire(ctx, name)
		must(t, err)

		err = db.Transaction(func(tx *gorm.DB) error { return take(ctx, tx) }, &sql.TxOptions{Isolation: sql.LevelRepeatableRead})
		if !errors.Is(err, lock.ErrInvalid) {
			t.Errorf("%s: REPEATABLE READ: got %v, want ErrInvalid", name, err)
		}
		short, stop := context.WithTimeout(ctx, 200*time.Millisecond)
		err = db.Transaction(func(tx *gorm.DB) error { return take(short, tx) })
		if stop(); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("%s: held lock: got %v, want DeadlineExceeded", name, err)
		}
	}
}
