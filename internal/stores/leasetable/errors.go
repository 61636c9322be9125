package leasetable

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/storekit/errclass"
	"github.com/interlock-go/lock/internal/stores/lease"
)

var (
	// ErrNoTable does not tell a missing table from a missing right, as MySQL does not either.
	ErrNoTable  = errors.New("the lock table is missing or not accessible")
	errNoRows   = fmt.Errorf("%w: the server returned no rows: check sql_select_limit", lock.ErrRefused)
	errReadOnly = errors.New("the server is read-only or a replica: connect to the primary")
	errRowLock  = fmt.Errorf("%w: another transaction has locked the lock's row: it is still open, or its commit waits for a standby", driver.ErrUnavailable)
)

// errorClass says what the store does about an error. Whether that is permanent is up to package errclass.
type errorClass int

const (
	classNone     errorClass = iota
	classOther               // another connection may do better
	classConflict            // the statement was rolled back
	classRowLock             // it was rolled back after it had waited for a row
	classCommit              // see errCommit
	classReadOnly
	classNoTable
	classStatementCache
)

// errorClasses has SQLSTATEs of Postgres, and the numbers of MySQL after a #.
var errorClasses = map[string]errorClass{
	"40001": classConflict, "40P01": classConflict, "#1020": classConflict, "#1213": classConflict,
	"55P03": classRowLock, "#1205": classRowLock,
	"25006": classReadOnly, "#1290": classReadOnly, "#1792": classReadOnly, "#1836": classReadOnly,
	"42P01": classNoTable, "3F000": classNoTable, "42501": classNoTable, "#1146": classNoTable, "#1142": classNoTable, "#1143": classNoTable,
	"42P05": classStatementCache, "26000": classStatementCache,
}

var (
	sqliteBusy    = regexp.MustCompile(`database (table )?is locked|SQLITE_BUSY`)
	sqliteMistake = regexp.MustCompile(`no such (column|table)|readonly|unable to open|not a database`)
)

// classOf works with any driver, so for MySQL and SQLite it has only the error's text.
func (d *Dialect) classOf(err error) errorClass {
	switch {
	case err == nil:
		return classNone
	case errors.Is(err, errCommit):
		return classCommit
	case errors.Is(err, errReadOnly):
		return classReadOnly
	case d == SQLite && sqliteBusy.MatchString(err.Error()):
		return classConflict
	case d == SQLite && strings.Contains(err.Error(), "no such table"):
		return classNoTable
	}
	for _, code := range []string{errclass.SQLState(err), "#" + strconv.Itoa(errclass.MySQLNumber(err))} {
		class, ok := errorClasses[code]
		if class == classConflict && d == Postgres && !errclass.RolledBackInPostgres(err) {
			return classOther
		}
		if ok {
			return class
		}
	}
	return classOther
}

// isPermanent reports the errors that last until the client's configuration or rights change.
// Until the store is open, those include a wrong database, table or dialect.
func (t *table) isPermanent(err error) bool {
	switch {
	case errclass.PermanentInPostgres(err), errclass.PermanentInMySQL(err), t.dialect.classOf(err) == classStatementCache,
		t.pool.Permanent != nil && t.pool.Permanent(err):
		return true
	case t.opened.Load():
		return false
	case t.dialect == SQLite:
		return sqliteMistake.MatchString(err.Error())
	}
	return slices.ContainsFunc([]string{"0A", "22", "3F", "42"}, func(class string) bool { return strings.HasPrefix(errclass.SQLState(err), class) }) ||
		slices.Contains([]int{1049, 1054, 1064, 1146, 1175, 1193, 1231, 1305}, errclass.MySQLNumber(err))
}

// judgeLogin looks at all attempts of a failed login, and returns other errors unchanged.
func (t *table) judgeLogin(err error) error {
	if t.dialect == MySQL && t.opened.Load() {
		return errclass.MySQLLogin(err)
	}
	err = errclass.PostgresLogin(err)
	// Under sslmode=prefer lib/pq drops the error of a TLS handshake, and goes on in plain text.
	if errclass.SQLState(err) != "28000" || !t.encrypted {
		return err
	}
	for _, refusal := range pqHostRefusal.FindAllString(err.Error(), -1) {
		if !namesTLS.MatchString(refusal) {
			return fmt.Errorf("%w: the TLS handshake may have failed, and then: %s", driver.ErrUnavailable, refusal)
		}
	}
	return err
}

// Only its text says whether a connection that pg_hba.conf refuses had TLS. The server may translate
// that, and the refusal then counts as temporary.
var (
	pqHostRefusal = regexp.MustCompile(`pq: .*pg_hba\.conf.*`)
	namesTLS      = regexp.MustCompile(`SSL (encryption|on)`)
)

func (t *table) classifyError(err error) error {
	if err == nil {
		return nil
	}
	err = t.judgeLogin(err)
	switch class := t.dialect.classOf(err); {
	case class == classConflict:
		err = fmt.Errorf("%w: %w", lease.ErrConflict, err)
	case class == classRowLock:
		err = fmt.Errorf("%w: %w", errRowLock, err)
	case class == classNoTable && t.quoted != "":
		err = fmt.Errorf("%w: %w; have an administrator run: %s", ErrNoTable, err, t.remedy())
	case class == classStatementCache:
		err = fmt.Errorf("%w; the pooler does not support prepared statements: open the database with default_query_exec_mode=exec", err)
	}
	return errclass.Doubt(t.pool.Dialer, errclass.Classify(err, t.isPermanent))
}

// unavailableAfterWrites hides the kind of an error, which may say that no row was written.
func unavailableAfterWrites(err error) error {
	return fmt.Errorf("%w: after a write: %v", driver.ErrUnavailable, err)
}
