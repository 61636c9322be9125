package driver

import (
	"time"

	"github.com/interlock-go/lock/internal/base/clock"
)

// Instant is a moment in elapsed time, not a time of day. It has the readings of two
// clocks: Go's monotonic clock, and one that also counts the time in which the machine is
// suspended. The time between two Instants is the greater of what the two clocks say, so
// a deadline passes as soon as either clock says so.
//
// The zero Instant means that there is none; it is before all others.
type Instant struct{ mono, boot time.Duration }

// Never is a moment that is never reached.
var Never = Instant{1 << 62, 1 << 62}

// Now returns the present moment. It may be called from any goroutine.
func Now() Instant { return Instant{mono: clock.Mono(), boot: clock.Boot()} }

// IsZero reports whether i is the zero Instant.
func (i Instant) IsZero() bool { return i == Instant{} }

// Add returns the moment d later. More than 36 years count as 36.
func (i Instant) Add(d time.Duration) Instant {
	d = min(d, 1<<60)
	return Instant{i.mono + d, i.boot + d}
}

// Sub returns the time from j to i, by the clock that shows more.
func (i Instant) Sub(j Instant) time.Duration { return max(i.mono-j.mono, i.boot-j.boot) }

// Left returns the time from now until i, by the clock that shows less. So it is not the same
// as i.Sub(now).
func (i Instant) Left(now Instant) time.Duration { return -now.Sub(i) }

// Reached reports whether now is i or later, on either clock.
func (i Instant) Reached(now Instant) bool { return now.Sub(i) >= 0 }

// Mono returns the moment on the clock that Go's timers follow.
func (i Instant) Mono() time.Duration { return i.mono }

// Earlier returns the moment whose parts are the earlier of i's and j's.
func (i Instant) Earlier(j Instant) Instant {
	return Instant{min(i.mono, j.mono), min(i.boot, j.boot)}
}

// Wall returns the moment as a time.Time, for people.
func (i Instant) Wall() time.Time { return time.Now().Add(i.Left(Now())) }
