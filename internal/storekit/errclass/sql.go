package errclass

import (
	"crypto/tls"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/interlock-go/lock"
)

// SQLState returns the code of a Postgres server's error from any driver, or "".
func SQLState(err error) string {
	if pg, ok := errors.AsType[interface {
		error
		SQLState() string
	}](err); ok {
		return pg.SQLState()
	}
	if pg, ok := errors.AsType[interface { // bun's pgdriver
		error
		Field(kind byte) string
	}](err); ok {
		return pg.Field('C')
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
