package contract

import (
	"context"
	"strconv"
	"strings"
)

// ProbeOwner is the owner label of a lock that only tests the store, for Check, doctor or evaluate.
// It does not switch the tokens of a move.
const ProbeOwner = "interlock:probe"

// CheckNames is how many different locks lock.Check uses. It is a power of two.
const CheckNames = 1 << 12

const checkPrefix = "interlock-check:"

// CheckName returns the name of the lock n of lock.Check, for n from 0 to below CheckNames.
func CheckName(n int) string { return checkPrefix + strconv.Itoa(n) }

// CheckNumber is the inverse of CheckName.
func CheckNumber(name string) (n int, ok bool) {
	digits, ok := strings.CutPrefix(name, checkPrefix)
	if !ok {
		return 0, false
	}
	n, err := strconv.Atoi(digits)
	return n, err == nil && n >= 0 && n < CheckNames && CheckName(n) == name
}

// isCheck reports whether name is that of a lock of lock.Check.
func isCheck(name string) bool {
	_, ok := CheckNumber(name)
	return ok
}

// Prober is a store on which each lock leaves something behind, and that can test a write without one.
type Prober interface {
	// Probe returns the error that a Take would get now, or nil. It changes nothing.
	Probe(ctx context.Context) error
}
