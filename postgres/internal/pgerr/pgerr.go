// Package pgerr classifies the errors of a Postgres server, its poolers and pgx.
package pgerr

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/hangup"
	"github.com/interlock-go/lock/internal/storekit/errclass"
)

var (
	// ErrTimeout means that the server has not answered in time.
	ErrTimeout = errors.New("timeout waiting for the server")

	// ErrStandby is temporary for an open Locker: after a failover an address may lead to
	// the old primary for a while.
	ErrStandby = errors.New("server is a standby, and advisory locks are not replicated: connect to the primary, or list all hosts with target_session_attrs=primary")
)

// The SQLSTATEs that the store treats specially.
const (
	LockNotAvailable      = "55P03" // lock_timeout has expired
	InvalidStatementName  = "26000" // the statement was not prepared on this session
	InsufficientPrivilege = "42501"
	UndefinedObject       = "42704"
	WALHidden             = "55000" // Aurora's WAL functions need logical replication
)

// Classify gives an error its class. Like pgx's errors it shows no password.
func Classify(err error) error { return errclass.Classify(err, errclass.PermanentInPostgres) }

// HasCode reports whether err is a server's error, from any driver, with one of the SQLSTATEs.
func HasCode(err error, codes ...string) bool { return slices.Contains(codes, errclass.SQLState(err)) }

// IsOutOfConnections reports whether the server or PgBouncer has reached its limit of clients.
func IsOutOfConnections(err error) bool {
	poolerFull := HasCode(err, "08P01") && strings.Contains(err.Error(), "max_client_conn")
	return HasCode(err, "53300") || poolerFull
}

// IsHangUp reports whether the server or a proxy has closed the connection: without a message, on an
// administrator's request, or because it was idle.
func IsHangUp(err error) bool {
	return err != nil && (hangup.Is(err) || HasCode(err, "57P01", "57P05"))
}

// ClassifyLogin adds advice and a class to the error of a refused connection.
func ClassifyLogin(ctx context.Context, err error) error {
	pg, _ := errors.AsType[*pgconn.PgError](err)
	switch {
	case pg == nil && ctx.Err() != nil:
		err = fmt.Errorf("%w: %w", ctx.Err(), ErrTimeout)
	case pg == nil:
	case IsLoginFailure(pg):
		err = fmt.Errorf("wrong user or password: %w", pg)
	case strings.HasPrefix(pg.Code, "28"):
		err = fmt.Errorf("login refused: %w", pg)
	case pg.Code == InsufficientPrivilege:
		err = fmt.Errorf("missing privilege (GRANT it to the user): %w", pg)
	case isBadSetting(pg):
		err = fmt.Errorf("the server rejects a connection setting: %w", pg)
	default:
		err = pg
	}
	return Classify(err)
}

// severity returns the severity in English, whatever lc_messages says. A pooler may send only the
// field that a server translates.
func severity(pg *pgconn.PgError) string { return cmp.Or(pg.SeverityUnlocalized, pg.Severity) }

func isBadSetting(pg *pgconn.PgError) bool {
	return severity(pg) == "FATAL" && HasCode(pg, "42704", "42601", "22023", "55P02")
}

// ClassifyOpen makes errors permanent that only an open Locker should retry.
func ClassifyOpen(err error) error {
	pg, _ := errors.AsType[*pgconn.PgError](err)
	fromPooler := func(text string) bool { return HasCode(err, "08P01", "XX000") && strings.Contains(pg.Message, text) }
	switch {
	case errors.Is(err, ErrStandby):
		return fmt.Errorf("%w: %w", driver.ErrUnsupported, ErrStandby)
	case pg == nil, errors.Is(err, lock.ErrRefused):
		return err
	case isBadSetting(pg):
		return fmt.Errorf("the server rejects a connection setting: %w", pg)
	case errclass.UnusableInPostgres(pg):
		return fmt.Errorf("%w: the server or its proxy lacks a PostgreSQL feature: %w", driver.ErrUnsupported, pg)
	case strings.HasPrefix(pg.Code, "42"), strings.HasPrefix(pg.Code, "22"): // the server does not understand our statements
		return pg
	case pg.Code == "3D000", fromPooler("not found"), fromPooler("no such"):
		return fmt.Errorf("no such database or user: %w", pg)
	case fromPooler("startup parameter"):
		return fmt.Errorf("the pooler rejects a connection setting (remove it, or add it to ignore_startup_parameters): %w", pg)
	}
	return err
}

// IsFromServer reports whether the server has sent err.
func IsFromServer(err error) bool {
	var pg *pgconn.PgError
	return errors.As(err, &pg)
}

// IsStatementError reports whether the server has refused a statement, and keeps the connection.
func IsStatementError(err error) bool {
	pg, ok := errors.AsType[*pgconn.PgError](err)
	return ok && severity(pg) == "ERROR"
}

// IsLoginFailure reports whether the server or PgBouncer has rejected the password.
func IsLoginFailure(err error) bool {
	rejectedByPooler := HasCode(err, "08P01") && strings.Contains(err.Error(), "authentication failed")
	return HasCode(err, "28P01") || rejectedByPooler
}
