// Package clock reads two clocks of elapsed time: Go's, which on some systems stops while
// the machine is suspended, and one that does not stop.
package clock

import "time"

var processStart = time.Now()

// Era is added to Mono to keep it above zero in a testing/synctest bubble, where it is the
// year 2000. Tests change it before the first use.
var Era = 100 * 365 * 24 * time.Hour

// Mono reads Go's monotonic clock.
func Mono() time.Duration { return Era + time.Since(processStart) }

// Boot reads a clock that also runs while the machine is suspended. Tests replace it before
// the first use.
var Boot = readBootClock

// At returns the reading of Mono at t.
func At(t time.Time) time.Duration { return Era + t.Sub(processStart) }
