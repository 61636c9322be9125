// Package errclass is the error policy of the project's stores: an error is permanent only
// if it is known to be. Any other is temporary, so package lock retries and logs it. A list of
// temporary errors could never be complete, and a missing entry would stop a standby for good.
//
// An error is permanent if it lasts until somebody changes the client's configuration or
// rights: a wrong password, a missing right, an untrusted certificate. A server that is
// full, read-only, starting or not the primary is temporary.
package errclass

import (
	"errors"
	"fmt"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/storekit/urltls"
)

// Classify wraps the error of a client or a server in ErrRefused if permanent reports it, or
// it is a lasting error of TLS or FIPS mode, and otherwise in ErrUnavailable. It returns nil and
// an error that has a class unchanged.
func Classify(err error, permanent func(error) bool) error {
	switch {
	case err == nil || hasClass(err):
		return err
	case permanent(err) || urltls.IsLasting(err) || IsForbiddenByFIPS(err):
		return fmt.Errorf("%w: %w", lock.ErrRefused, err)
	}
	return fmt.Errorf("%w: %w", lock.ErrUnavailable, nameConnectionLimit(err))
}

// nameConnectionLimit adds the setting that a full SQL server's own message leaves out.
func nameConnectionLimit(err error) error {
	switch {
	case SQLState(err) == "53300":
		return fmt.Errorf("%w (close other connections, or raise max_connections or the CONNECTION LIMIT of the role or database)", err)
	case MySQLNumber(err) == 1040:
		return fmt.Errorf("%w (close other connections, or raise max_connections)", err)
	}
	return err
}

func hasClass(err error) bool {
	for _, class := range [...]error{lock.ErrUnavailable, lock.ErrRefused, lock.ErrUnsupported, lock.ErrInvalid, lock.ErrNoToken} {
		if errors.Is(err, class) {
			return true
		}
	}
	return false
}
