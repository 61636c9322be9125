package jobrun

import "time"

const (
	// nearNow is how far from the start a scheduled time may be a reading of the clock.
	nearNow = 5 * time.Minute
	// callDelay is how long before the start a caller has read the clock to compute an argument.
	callDelay = 250 * time.Millisecond
	// zoneUnit divides the offset of every time zone.
	zoneUnit = 15 * time.Minute
)

// isClockReading reports whether the scheduled time comes from this host's clock, so that every host
// would pass another one. It accepts the odd times on which hosts may agree, such as a local
// midnight, or an old timestamp from a database.
func (j Job) isClockReading() bool {
	t := j.Scheduled
	if t.IsZero() || j.Schedule != nil && j.Schedule.Has(t) {
		return false
	}
	finerThan := func(unit time.Duration) bool { return !t.Truncate(unit).Equal(t) }
	age := j.Started.Sub(t)
	if age.Abs() < nearNow {
		return finerThan(time.Second) || j.Schedule != nil && !j.RoundDown && finerThan(zoneUnit)
	}
	// Add keeps the monotonic reading of time.Now, but UTC, In and AddDate drop it. What remains
	// then is the clock's nanoseconds, at a whole number of minutes from now.
	monotonic := t != t.Round(0) // only == sees that reading
	wholeMinutes := (age - age.Round(time.Minute)).Abs() < callDelay
	return finerThan(time.Second) && monotonic || finerThan(time.Microsecond) && wholeMinutes
}
