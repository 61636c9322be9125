package optional

import "github.com/interlock-go/lock"

// Innermost returns l without its wrappers.
func Innermost(l lock.Locker) (lock.Locker, error) { return unexported.Innermost(l) }
