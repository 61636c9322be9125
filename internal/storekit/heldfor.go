package storekit

import "time"

// clockTolerance is how far a grant may seem to be in the future, since clocks differ.
const clockTolerance = time.Second

// HeldFor returns driver.Entry.HeldFor for a grant that was age ago by a wall clock. The result is 0,
// which stands for unknown, only if the grant is so far in the future that a clock must be wrong.
func HeldFor(age time.Duration) time.Duration {
	if age < -clockTolerance {
		return 0
	}
	return max(age, time.Millisecond)
}
