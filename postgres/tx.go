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
)

// InTx takes the lock of that name for the rest of a transaction, and waits for
// it as long as ctx lasts. The lock excludes Lockers with the same Prefix (the
// default, if it is empty) and other transactions, and ends with the transaction,
// in one moment with what that did: for work in the same database it needs no
// token.
//
// Use it in READ COMMITTED transactions, as they are by default. The others see the data as
// of their first statement, which was before the lock was free, and could thus sell what is
// sold already. So InTx refuses them with ErrInvalid. (A SERIALIZABLE one would notice only
// what other SERIALIZABLE ones did.) On a standby, whose locks nobody else sees, it returns
// ErrUnsupported.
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
	if err := lockInTx(ctx, tx, lockKey(o.Prefix, name), name); err != nil {
		return fmt.Errorf("postgres: lock %q in a transaction: %w", name, sqltx.Explain(ctx, err))
	}
	return nil
}

// The outcomes of a transaction's try, as numbers of rows. None is 0, which a driver that does
// not count rows would report.
const (
	txLocked = iota + 1
	txFirst  // it has the queue's lock
	txBehind
	txOnStandby
	txIsolated
)

// deadlockCheckInterval is how often a transaction blocks for so long that the server looks
// for a deadlock.
const deadlockCheckInterval = 5 * time.Second

// txTry tries the queue's lock $1 and then the lock $2.
var txTry = fmt.Sprintf(`SELECT FROM generate_series(1, CASE WHEN pg_is_in_recovery() THEN %d
	WHEN current_setting('transaction_isolation') IN ('repeatable read', 'serializable') THEN %d
	WHEN NOT pg_try_advisory_xact_lock(($1)::bigint) THEN %d WHEN pg_try_advisory_xact_lock(($2)::bigint) THEN %d ELSE %d END)`,
	txOnStandby, txIsolated, txBehind, txLocked, txFirst)

// txBlock replaces lockMode.blockQuietly for a user who may not use PL/pgSQL.
const txBlock = "SELECT pg_advisory_xact_lock(current_setting('interlock.key')::bigint), pg_sleep(0)"

// txConfirm returns a row if the transaction has the lock $1, after the lock delay. A proxy may send
// it to a standby, where the lock is always free.
var txConfirm = "SELECT WHERE CASE WHEN pg_is_in_recovery() THEN false WHEN pg_try_advisory_xact_lock(($1)::bigint) THEN " + sleepLockDelay("$2::text", "$3") + " IS NOT NULL END"

func lockInTx(ctx context.Context, tx txConn, key int64, name string) error {
	switch outcome, err := tx.exec(ctx, txSQL(txTry, queueKey(key), key)); {
	case err != nil, outcome == txLocked:
		return err
	case outcome == txOnStandby:
		return fmt.Errorf("%w: %w", lock.ErrUnsupported, errReplica)
	case outcome == txIsolated:
		return fmt.Errorf("%w: a REPEATABLE READ or SERIALIZABLE transaction would not see what the last holder wrote; use READ COMMITTED", lock.ErrInvalid)
	case outcome == txFirst, outcome == txBehind:
		return waitInTx(ctx, tx, key, name, outcome == txFirst)
	default:
		return fmt.Errorf("%w: the SQL driver does not report the row count of a SELECT", lock.ErrUnsupported)
	}
}

// waitInTx waits in slices, as a Locker does. It looks at the holder once one has timed out.
func waitInTx(ctx context.Context, tx txConn, key int64, name string, first bool) error {
	seen := holderHistory{began: driver.Now()}
	deadlockCheck := seen.began.Add(time.Second)
	block := exclusiveMode.blockQuietly.sql
	for {
		t, wanted, livenessKeys, delay := seen.nextSlice(first), queueKey(key), array(), time.Duration(0)
		if first {
			wanted, livenessKeys, delay = key, array(seen.livenessKeys...), seen.delay()
		}
		if !seen.looked {
			t.align = 0 // a short wait needs no second slice
		}
		limit := "$1"
		if now := driver.Now(); deadlockCheck.Reached(now) {
			limit = "(SELECT setting::int + $1::bigint FROM pg_settings WHERE name = 'deadlock_timeout')"
			deadlockCheck = now.Add(deadlockCheckInterval)
		}
		got, err := tx.exec(ctx,
			txSQL("SAVEPOINT interlock"),
			txSQL("SELECT set_config('interlock.lock_timeout', current_setting('lock_timeout'), true), set_config('interlock.key', ($3)::bigint::text, true), "+
				setLockTimeout(limit, "$2"), t.limit.Milliseconds(), t.align.Milliseconds(), wanted),
			txSQL(block),
			txSQL("SELECT set_config('lock_timeout', current_setting('interlock.lock_timeout'), true)"),
			txSQL("RELEASE SAVEPOINT interlock"),
			txSQL(txConfirm, wanted, livenessKeys, delay.Milliseconds()))
		if noPLpgSQL := block != txBlock && isCode(err, "42501", "42704"); noPLpgSQL || isCode(err, "55P03") {
			got, block = 0, txBlock
			_, err = tx.exec(ctx, txSQL("ROLLBACK TO SAVEPOINT interlock"), txSQL("RELEASE SAVEPOINT interlock"))
		}
		behind, timedOut := !first, got == 0
		if err != nil || first && !timedOut {
			return err
		}
		first = first || !timedOut
		if ctx.Err() != nil {
			return fmt.Errorf("%w: %w", ctx.Err(), &lock.HeldError{Name: name})
		}
		if timedOut || seen.looked {
			rows, err := tx.column(ctx, holders.sql, array(key))
			if err != nil {
				return err
			}
			seen.update(parseLockTable(rows), key, behind)
			first = first || seen.isStalled()
		}
	}
}
