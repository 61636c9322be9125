package pgconnect

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/interlock-go/lock/internal/storekit/errclass"
	"github.com/interlock-go/lock/internal/stores/leasetable"
)

// ThisDatabase is an SQL expression for the oid of the connection's database.
const ThisDatabase = "(SELECT oid FROM pg_database WHERE datname = current_database())"

const insufficientPrivilege = "42501"

// The conditions for a writable server. ALTER DATABASE and ALTER ROLE change only new sessions,
// and a pooler hands out old ones, so the most specific entry of the catalog is checked too.
const (
	sessionIsWritable = " AND current_setting('default_transaction_read_only') = 'off'"
	catalogIsWritable = ` AND (SELECT setconfig::text ~* 'default_transaction_read_only=(on|t|y|1)' FROM pg_db_role_setting
		WHERE setdatabase IN (0, %s) AND (setrole = 0 OR pg_get_userbyid(setrole) = session_user)
		AND setconfig::text ~* 'default_transaction_read_only=' ORDER BY setrole = 0, setdatabase = 0 LIMIT 1) IS NOT TRUE`
	// clientOverrides is true if the client's own configuration overrides the catalog.
	clientOverrides = " AND (SELECT source FROM pg_settings WHERE name = 'default_transaction_read_only') = 'client'"
)

// checkSuitable calls suitable with the read-only setting that a new session would get. If the
// server is writable it returns an SQL condition, with which each later statement checks that again.
func checkSuitable(ctx context.Context, c *pgconn.PgConn, suitable pgconn.ValidateConnectFunc) (writable string, err error) {
	row, err := QueryRow(ctx, c, "SELECT "+ThisDatabase+" WHERE true"+sessionIsWritable+fmt.Sprintf(catalogIsWritable, ThisDatabase))
	switch {
	case len(row) > 0:
		return sessionIsWritable + fmt.Sprintf(catalogIsWritable, "'"+string(row[0])+"'::oid"), suitable(ctx, c)
	case err == nil:
		row, err = QueryRow(ctx, c, "SELECT 1 WHERE true"+sessionIsWritable+clientOverrides)
	case errclass.SQLState(err) == insufficientPrivilege: // the catalog is hidden
		row, err = QueryRow(ctx, c, "SELECT 1 WHERE true"+sessionIsWritable)
	}
	switch {
	case len(row) > 0:
		return sessionIsWritable, suitable(ctx, c)
	case err != nil && errclass.SQLState(err) != insufficientPrivilege:
		return "", err
	}
	return "", checkAsReadOnly(ctx, c, suitable)
}

// checkAsReadOnly calls suitable inside a read-only transaction, so that it sees a read-only server.
func checkAsReadOnly(ctx context.Context, c *pgconn.PgConn, suitable pgconn.ValidateConnectFunc) error {
	if _, err := QueryRow(ctx, c, "BEGIN READ ONLY; SET LOCAL default_transaction_read_only = on"); err != nil {
		return err
	}
	refused := suitable(ctx, c)
	_, err := QueryRow(ctx, c, "ROLLBACK")
	return cmp.Or(refused, err)
}

var errPassedOver = errors.New("the server is read-only")

// passOverReadOnly makes pgx go on to the next address after a read-only server. pgx's own check
// trusts the session, which a pooler may have opened before a switchover.
func passOverReadOnly(c *pgconn.Config) {
	validate := c.ValidateConnect
	c.ValidateConnect = func(ctx context.Context, conn *pgconn.PgConn) error {
		if validate != nil {
			if err := validate(ctx, conn); err != nil {
				return err
			}
		}
		row, err := QueryRow(ctx, conn, "SELECT 1 WHERE "+leasetable.PostgresReadOnly+" OR "+leasetable.PostgresReadOnlyByCatalog)
		switch {
		case len(row) > 0:
			return errPassedOver
		case errclass.UnusableInPostgres(err):
			return nil
		}
		return err
	}
}
