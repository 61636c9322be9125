package errclass

import (
	"crypto/tls"
	"errors"
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/interlock-go/lock"
)

// sqlStateError is the error of a Postgres server in pgx and lib/pq.
type sqlStateError interface {
	error
	SQLState() string
}

// pgdriverError is the same in bun's pgdriver.
type pgdriverError interface {
	error
	Field(kind byte) string
}

// SQLState returns the code of a Postgres server's error from any driver, or "".
func SQLState(err error) string {
	if pg, ok := errors.AsType[sqlStateError](err); ok {
		return pg.SQLState()
	}
	if pg, ok := errors.AsType[pgdriverError](err); ok {
		return pg.Field('C')
	}
	return ""
}

// RolledBackInPostgres reports whether err, the answer to a COMMIT, proves that the transaction was
// rolled back. Any other error may follow a commit: a pooler that has lost its server sends a code of
// its choice, and a server can fail after it has written the commit record.
func RolledBackInPostgres(err error) bool {
	state := SQLState(err)
	// Pgpool-II ends a session with 40001 or 25P03 if that happens on a standby, whatever the primary does.
	if state == idleInTransactionTimeout {
		return postgresField(err, "Routine", 'R') == "ProcessInterrupts" // the server's own
	}
	if postgresField(err, "Severity", 'S') == "FATAL" { // poolers do not translate it
		return false
	}
	return slices.ContainsFunc(refusedCommits, func(start string) bool { return strings.HasPrefix(state, start) })
}

const idleInTransactionTimeout = "25P03"

// refusedCommits has the SQLSTATEs, or their classes, with which a server refuses a COMMIT.
var refusedCommits = []string{
	"40001", "40P01", "55P03", // a serialization failure, a deadlock or a lock timeout
	"23", "27", "40002", "44", // a deferred constraint
	"09", "20", "21", "22", "2F", "38", "39", "42", "P0", // a deferred trigger has failed
}

// postgresField returns a field of a Postgres server's error from any driver, or "". pgx and lib/pq
// give the field that name, and kind is its letter in the protocol.
func postgresField(err error, name string, kind byte) string {
	if pg, ok := errors.AsType[pgdriverError](err); ok {
		return pg.Field(kind)
	}
	pg, _ := errors.AsType[sqlStateError](err)
	if v := reflect.Indirect(reflect.ValueOf(pg)); v.Kind() == reflect.Struct && v.FieldByName(name).Kind() == reflect.String {
		return v.FieldByName(name).String()
	}
	return ""
}

var mysqlNumber = regexp.MustCompile(`\bError (\d{4})\b`)

// MySQLNumber returns the number of a MySQL or MariaDB server's error, or 0. It reads the
// text, because the root module does not import the driver.
func MySQLNumber(err error) int {
	m := mysqlNumber.FindStringSubmatch(err.Error())
	if m == nil {
		return 0
	}
	number, _ := strconv.Atoi(m[1]) // four digits
	return number
}

// PermanentInPostgres is the argument of Classify for Postgres and its poolers.
func PermanentInPostgres(err error) bool {
	code := SQLState(err)
	return strings.HasPrefix(code, "28") || // the login is refused
		code == "42501" || // a missing right
		code == "08P01" && strings.Contains(err.Error(), "authentication failed") // from PgBouncer
}

// UnusableInPostgres reports whether a function, view or setting is revoked, missing or not implemented.
func UnusableInPostgres(err error) bool {
	return slices.Contains([]string{"42501", "42883", "42P01", "42704", "0A000"}, SQLState(err))
}

// MySQLLogin makes plain text during the TLS handshake temporary, and returns other errors
// unchanged. The server has offered TLS in its greeting, so the text is an error packet.
func MySQLLogin(err error) error {
	if errors.As(err, new(tls.RecordHeaderError)) && !hasClass(err) {
		return fmt.Errorf("%w: the server aborted the TLS handshake: %w", lock.ErrUnavailable, err)
	}
	return err
}

// PermanentInMySQL is the argument of Classify for MySQL and MariaDB.
func PermanentInMySQL(err error) bool {
	return slices.Contains([]int{
		1045, 1130, 1251, 1698, 3159, // the login is refused: password, host, plugin, or no TLS
		1820, 1862, 3118, 4151, // the password has expired, or the account is locked
		1044, 1142, 1143, 1227, 1370, // a missing right
	}, MySQLNumber(err))
}
