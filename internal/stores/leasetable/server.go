package leasetable

import (
	"context"
	"fmt"
	"slices"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/storekit/errclass"
)

// checkServer finds out what the server and the driver can do.
func (t *table) checkServer(ctx context.Context) error {
	type server struct {
		schema, user, unusable, volatile string
		hasWebRoles                      bool
	}
	rows, err := t.queryWithRetry(ctx, func(row Scanner) (s server, err error) {
		err = row.Scan(&s.schema, &s.user, &s.unusable, &s.volatile, &s.hasWebRoles)
		return s, err
	}, t.dialect.server)
	if err != nil {
		return err
	}
	if len(rows) == 0 {
		return errNoRows
	}
	s := rows[0]
	t.name, t.user, t.volatile = t.dialect.resolve(t.name, s.schema), s.user, s.volatile
	t.hasWebRoles = s.hasWebRoles
	t.quoted, t.readOnlyIf = t.dialect.quoted(t.name), t.dialect.readOnly
	switch {
	case s.unusable != "":
		return fmt.Errorf("%w: %s", driver.ErrUnsupported, s.unusable)
	case t.name.schema == "":
		return fmt.Errorf("%w: no database is selected: name one, as in mysql+table://user@host/database", driver.ErrInvalid)
	case t.dialect == Postgres:
		if err = t.checkPostgres(ctx); err == nil {
			err = t.checkTransactions(ctx)
		}
	case t.dialect == MySQL:
		err = t.checkMySQL(ctx)
	}
	if err != nil {
		return err
	}
	t.readOnly, err = t.holds(ctx, t.readOnlyIf)
	if t.dialect == SQLite {
		t.readOnlyIf = never // it has no switchover
	}
	return err
}

func (t *table) checkPostgres(ctx context.Context) (err error) {
	// With arguments lib/pq prepares a statement in one round trip and runs it in the next. Behind
	// a transaction pooler it may then run another client's statement. Without arguments it uses
	// the simple protocol, whose portal is not listed.
	if t.pool.shared != nil {
		if t.literals, err = t.holds(ctx, "NOT EXISTS (SELECT FROM pg_catalog.pg_cursors WHERE name = '')"); errclass.UnusableInPostgres(err) {
			t.literals = true
		} else if err != nil {
			return err
		}
	}
	if t.literals { // see judgeLogin
		t.encrypted, err = t.holds(ctx, "EXISTS (SELECT FROM pg_catalog.pg_stat_ssl WHERE pid = pg_backend_pid() AND ssl)")
		if err != nil && !errclass.UnusableInPostgres(err) {
			return err
		}
	}
	overridden, err := t.holds(ctx, "CASE WHEN "+PostgresReadOnlyByCatalog+` THEN (SELECT source IN ('client', 'session')
		FROM pg_catalog.pg_settings WHERE name = 'default_transaction_read_only') ELSE false END`)
	if errclass.UnusableInPostgres(err) {
		return nil // the session's own setting must do
	}
	if !overridden {
		t.readOnlyIf = "(" + t.readOnlyIf + " OR " + PostgresReadOnlyByCatalog + ")"
	}
	return err
}

func (t *table) checkMySQL(ctx context.Context) (err error) {
	if t.logsStatements, err = t.holds(ctx, "@@log_bin AND @@binlog_format = 'STATEMENT'"); err != nil {
		return err
	}
	// A server runs these comments from the version that has SKIP LOCKED. MariaDB ignores the first.
	t.skipsLocked, err = t.holds(ctx, "0 /*!80001 OR 1 */ /*M!100600 OR 1 */")
	return err
}

// holds evaluates a condition.
func (t *table) holds(ctx context.Context, condition string, args ...any) (bool, error) {
	rows, err := t.queryWithRetry(ctx, scanOne[bool], "SELECT "+condition, args...)
	return slices.Contains(rows, true), err
}

// checkWritable returns errReadOnly if conn leads to a server that must not grant locks.
func (t *table) checkWritable(ctx context.Context, conn Conn) error {
	rows, err := t.queryOn(ctx, conn, scanOne[bool], "SELECT "+t.readOnlyIf)
	if err == nil && slices.Contains(rows, true) {
		return errReadOnly
	}
	return err
}
