// Package sqltx evens out how SQL libraries treat our statements in a user's transaction.
//
// Some drivers, such as bun's pgdriver, write the arguments into a statement's text. So:
//   - Cast a number that may be negative as ($1)::bigint, because a cast binds tighter than a sign.
//   - Pass a name as bytes. A string may lose its NULs and its invalid UTF-8.
//   - Read an error's code with errclass.SQLState.
package sqltx

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"reflect"
	"regexp"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/storekit/errclass"
)

// Tx is fence.Tx and postgres.SQLTx.
type Tx interface {
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
	QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error)
	Commit() error
	Rollback() error
}

// Unwrap returns the transaction on which to run statements, or nil if tx is any kind of nil.
// That is tx itself, except for a bun.Tx, which drops the arguments of a statement with $1.
func Unwrap(tx Tx) Tx {
	if !reflect.Indirect(reflect.ValueOf(tx)).IsValid() {
		return nil
	}
	if inner, ok := Inside(tx, "github.com/uptrace/bun"); ok {
		return Unwrap(inner)
	}
	return tx
}

// Inside returns the exported field Tx of a wrapper, if the wrapper's type is from the given package.
func Inside(wrapper any, pkgPath string) (*sql.Tx, bool) {
	v := reflect.Indirect(reflect.ValueOf(wrapper))
	if v.Kind() == reflect.Struct && v.Type().PkgPath() == pkgPath {
		if field := v.FieldByName("Tx"); field.IsValid() {
			return reflect.TypeAssert[*sql.Tx](field)
		}
	}
	return nil, false
}

// noArguments matches what pgx says about a statement that has lost its arguments.
var noArguments = regexp.MustCompile(`expected \d+ arguments, got 0|insufficient arguments`)

// Explain adds the cause to the error of one of our statements, where the driver does not name it.
func Explain(ctx context.Context, err error) error {
	if err == nil {
		return nil
	}
	const undefinedParameter = "42P02"
	lostArguments := errclass.SQLState(err) == undefinedParameter || noArguments.MatchString(err.Error())
	if lostArguments && !errors.Is(err, lock.ErrHeld) { // ErrHeld quotes a name
		return fmt.Errorf("%w: the transaction's wrapper drops arguments, so pass the *sql.Tx inside it: %w", lock.ErrInvalid, err)
	}
	ended := ctx.Err()
	if deadline, ok := ctx.Deadline(); ended == nil && ok && !time.Now().Before(deadline) {
		ended = context.DeadlineExceeded // a socket with the same deadline can time out first
	}
	if ended != nil && !errors.Is(err, ended) {
		return fmt.Errorf("%w: %w", ended, err)
	}
	return err
}
