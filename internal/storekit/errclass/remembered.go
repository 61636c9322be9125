package errclass

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/storekit/dialer"
)

// refusals are the classes of a server's answer that make a caller give up.
var refusals = []error{lock.ErrRefused, lock.ErrUnsupported, lock.ErrNoToken}

func isRefusal(err error) bool {
	return err != nil && slices.ContainsFunc(refusals, func(class error) bool { return errors.Is(err, class) })
}

// Doubt turns a classified refusal into ErrUnavailable if it may come from an address that DNS no
// longer confirms: another server may have that address by now. It returns other errors and nil
// unchanged. d may be nil.
func Doubt(d *dialer.Dialer, err error) error {
	if !isRefusal(err) {
		return err
	}
	name := d.Unconfirmed()
	if name == "" {
		return err
	}
	return fmt.Errorf("%w: DNS does not confirm the last address of %s: %w", lock.ErrUnavailable, name, classlessError{err})
}

// DoubtClaims applies Doubt to the answers of a call of [driver.Store].Do.
func DoubtClaims(d *dialer.Dialer, claims []*driver.Claim) {
	for _, c := range claims {
		if c.Err != nil {
			c.Err = Doubt(d, c.Err)
		}
	}
}

// classlessError hides the class of a refusal, but not its causes.
type classlessError struct{ err error }

func (e classlessError) Error() string {
	return strings.TrimPrefix(e.err.Error(), lock.ErrRefused.Error()+": ")
}

func (e classlessError) Is(target error) bool {
	return !slices.Contains(refusals, target) && errors.Is(e.err, target)
}

func (e classlessError) As(target any) bool { return errors.As(e.err, target) }
