package contract

import "strings"

// ProbeOwner is the owner label of a lock that only tests the store, for Check, doctor or evaluate.
// It does not switch the tokens of a move.
const ProbeOwner = "interlock:probe"

// CheckPrefix begins the name of each lock that lock.Check takes.
const CheckPrefix = "interlock-check:"

// IsCheck reports whether name is that of a lock of lock.Check.
func IsCheck(name string) bool { return strings.HasPrefix(name, CheckPrefix) }
