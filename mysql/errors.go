package mysql

import (
	"errors"
	"fmt"
	"slices"

	client "github.com/go-sql-driver/mysql"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/storekit/errclass"
)

var (
	errEnded         = fmt.Errorf("%w: %w", driver.ErrUnavailable, driver.ErrSessionEnded)
	errStaleSession  = fmt.Errorf("%w: the server has not closed the previous connection yet", driver.ErrUnavailable)
	errReadOnly      = fmt.Errorf("%w: the server is read-only and may be a replica: connect to the primary", driver.ErrUnavailable)
	errLockSemantics = fmt.Errorf("%w: the server does not support several named locks per connection, or ignores wait_timeout: use MySQL 5.7.5 or MariaDB 10.0.2, or newer", driver.ErrUnsupported)
)

// classifyError marks an error as permanent or temporary.
func classifyError(err error) error { return errclass.Classify(errclass.MySQLLogin(err), isPermanent) }

// isPermanent reports whether an error lasts until the client's configuration or rights change.
func isPermanent(err error) bool {
	login := []error{client.ErrNoTLS, client.ErrCleartextPassword, client.ErrNativePassword, client.ErrOldPassword, client.ErrUnknownPlugin}
	return errclass.PermanentInMySQL(err) || slices.ContainsFunc(login, func(e error) bool { return errors.Is(err, e) })
}

// isSetupMistake is isPermanent for Open, where an unknown database or setting is a typo too.
func isSetupMistake(err error) bool {
	return isPermanent(err) || slices.Contains([]int{
		1049, 1102, // an unknown or invalid database
		1054, 1064, 1193, 1228, 1229, 1231, 1232, 1238, 1621, // a variable or value that a session cannot have
		1115, 1253, 1273, 1298, // an unknown character set, collation or time zone
	}, errclass.MySQLNumber(err))
}
