package postgres

import (
	"context"
	"database/sql"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/storekit/sqltx"
	"github.com/interlock-go/lock/postgres/internal/pgerr"
	"github.com/interlock-go/lock/postgres/internal/pgkeys"
)

// InTx takes the lock of that name for the rest of a transaction, and waits for it until ctx
// is done. The lock excludes other transactions and Lockers with the same Prefix (the default,
// if prefix is empty). The commit or rollback frees it atomically, so work in the same database
// needs no fencing token.
//
// The transaction must be READ COMMITTED, which is the default. At a higher isolation level its
// snapshot predates the grant and may miss the previous holder's writes, so InTx returns
// ErrInvalid. (SERIALIZABLE detects conflicts only with other SERIALIZABLE transactions.) On a
// standby, whose locks the primary does not see, it returns ErrUnsupported.
//
// If it returns an error, the transaction may have failed, or its connection may be
// closed: roll it back. While it waits, it delays CREATE INDEX CONCURRENTLY.
func InTx(ctx context.Context, tx pgx.Tx, prefix, name string) error {
	if tx == nil {
		return errNilTx
	}
	return inTx(ctx, pgxTx{tx}, prefix, name)
}

// SQLTx is a [*sql.Tx], or a wrapper of one. Commit and Rollback are never called: they keep
// out a [*sql.DB], on which the lock would end with the statement that took it.
type SQLTx interface {
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
	QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error)
	Commit() error
	Rollback() error
}

// InSQLTx is [InTx] for database/sql, sqlx and bun. Inside a GORM transaction:
//
//	err := postgres.InSQLTx(ctx, tx.Statement.ConnPool.(postgres.SQLTx), "", "sku:42")
func InSQLTx(ctx context.Context, tx SQLTx, prefix, name string) error {
	tx = sqltx.Unwrap(tx)
	if tx == nil {
		return errNilTx
	}
	return inTx(ctx, sqlTx{tx}, prefix, name)
}

var errNilTx = fmt.Errorf("postgres: %w: nil transaction", lock.ErrInvalid)

func inTx(ctx context.Context, tx txConn, prefix, name string) error {
	if ctx == nil {
		return fmt.Errorf("postgres: %w: nil context", lock.ErrInvalid)
	}
	o := Options{Prefix: prefix}
	if err := o.check(); err != nil {
		return fmt.Errorf("postgres: %w", err)
	}
	if name == "" || len(name) > lock.MaxNameLen {
		return fmt.Errorf("postgres: %w: name has %d bytes, must have 1 to %d", lock.ErrInvalid, len(name), lock.MaxNameLen)
	}
	if err := lockInTx(ctx, tx, pgkeys.Lock(o.Prefix, name), name); err != nil {
		return fmt.Errorf("postgres: lock %q in a transaction: %w", name, sqltx.Explain(ctx, err))
	}
	return nil
}

// txTry reports its outcome as a row count. No outcome is 0, which a driver that does not count
// rows would report.
const (
	txLocked    = iota + 1 // the transaction holds the lock
	txFirst                // it holds the queue lock
	txBehind               // another session holds the queue lock
	txOnStandby            // the server is a standby
	txIsolated             // the isolation level is above READ COMMITTED
)

// deadlockCheckInterval is how often a transaction blocks for so long that the server looks
// for a deadlock.
const deadlockCheckInterval = 5 * time.Second

// txTry tries the queue lock $1 and then the lock $2.
var txTry = fmt.Sprintf(`SELECT FROM generate_series(1, CASE WHEN pg_is_in_recovery() THEN %d
	WHEN current_setting('transaction_isolation') IN ('repeatable read', 'serializable') THEN %d
	WHEN NOT pg_try_advisory_xact_lock(($1)::bigint) THEN %d WHEN pg_try_advisory_xact_lock(($2)::bigint) THEN %d ELSE %d END)`,
	txOnStandby, txIsolated, txBehind, txLocked, txFirst)

// txBlock replaces lockMode.blockQuietly for a user who may not use PL/pgSQL.
const txBlock = "SELECT pg_advisory_xact_lock(current_setting('interlock.key')::bigint), pg_sleep(0)"

// txConfirm returns a row if the transaction holds the lock $1, after the lock delay. A proxy may send
// it to a standby, where the lock is always free.
var txConfirm = "SELECT WHERE CASE WHEN pg_is_in_recovery() THEN false WHEN pg_try_advisory_xact_lock(($1)::bigint) THEN " + sleepLockDelay("$2::text", "$3") + " IS NOT NULL END"

func lockInTx(ctx context.Context, tx txConn, key int64, name string) error {
	switch outcome, err := tx.exec(ctx, txSQL(txTry, pgkeys.Queue(key), key)); {
	case err != nil, outcome == txLocked:
		return err
	case outcome == txOnStandby:
		return fmt.Errorf("%w: %w", lock.ErrUnsupported, pgerr.ErrStandby)
	case outcome == txIsolated:
		return fmt.Errorf("%w: a REPEATABLE READ or SERIALIZABLE transaction would not see what the last holder wrote; use READ COMMITTED", lock.ErrInvalid)
	case outcome == txFirst, outcome == txBehind:
		return waitInTx(ctx, tx, key, name, outcome == txFirst)
	default:
		return fmt.Errorf("%w: the SQL driver does not report the row count of a SELECT", lock.ErrUnsupported)
	}
}

// txWaiter is the state of a transaction that waits for a lock.
type txWaiter struct {
	tx            txConn
	key           int64
	seen          holderHistory
	blockSQL      string         // the statement that blocks
	deadlockCheck driver.Instant // when a slice must next outlast deadlock_timeout
}

// step blocks for one slice, and reports whether it acquired the lock that it waited for: the lock
// itself if the transaction is first in line, and the queue lock otherwise. A savepoint keeps a
// timeout from aborting the transaction.
func (w *txWaiter) step(ctx context.Context, first bool) (acquired bool, err error) {
	t := w.seen.nextSlice(first)
	if !w.seen.looked {
		t.align = 0 // a short wait needs no second slice
	}
	wanted := pgkeys.Queue(w.key)
	var livenessKeys []int64
	var delay time.Duration
	if first {
		wanted = w.key
		livenessKeys = w.seen.livenessKeys
		delay = w.seen.delay()
	}
	limit := "$1"
	if now := driver.Now(); w.deadlockCheck.Reached(now) {
		limit = "(SELECT setting::int + $1::bigint FROM pg_settings WHERE name = 'deadlock_timeout')"
		w.deadlockCheck = now.Add(deadlockCheckInterval)
	}
	rows, err := w.tx.exec(ctx,
		txSQL("SAVEPOINT interlock"),
		txSQL("SELECT set_config('interlock.lock_timeout', current_setting('lock_timeout'), true), set_config('interlock.key', ($3)::bigint::text, true), "+
			setLockTimeout(limit, "$2"), t.limit.Milliseconds(), t.align.Milliseconds(), wanted),
		txSQL(w.blockSQL),
		txSQL("SELECT set_config('lock_timeout', current_setting('interlock.lock_timeout'), true)"),
		txSQL("RELEASE SAVEPOINT interlock"),
		txSQL(txConfirm, wanted, array(livenessKeys...), delay.Milliseconds()))
	noPLpgSQL := w.blockSQL != txBlock && pgerr.HasCode(err, pgerr.InsufficientPrivilege, pgerr.UndefinedObject)
	if noPLpgSQL || pgerr.HasCode(err, pgerr.LockNotAvailable) {
		w.blockSQL = txBlock
		_, err = w.tx.exec(ctx, txSQL("ROLLBACK TO SAVEPOINT interlock"), txSQL("RELEASE SAVEPOINT interlock"))
		return false, err
	}
	return rows != 0, err
}

// waitInTx waits in slices, as a Locker does (wait_queue.go). Once a slice has timed out, it looks up
// the holders after each slice.
func waitInTx(ctx context.Context, tx txConn, key int64, name string, first bool) error {
	began := driver.Now()
	w := txWaiter{
		tx: tx, key: key, seen: holderHistory{began: began},
		blockSQL: blockQuietlySQL(""), deadlockCheck: began.Add(time.Second),
	}
	for {
		acquired, err := w.step(ctx, first)
		holdsLock := first && acquired
		if err != nil || holdsLock {
			return err
		}
		behind := !first
		first = first || acquired
		if ctx.Err() != nil {
			return fmt.Errorf("%w: %w", ctx.Err(), &lock.HeldError{Name: name})
		}
		if !acquired || w.seen.looked {
			rows, err := tx.column(ctx, holdersSQL, array(key))
			if err != nil {
				return err
			}
			w.seen.update(parseLockTable(rows), key, behind)
			first = first || w.seen.isStalled()
		}
	}
}
