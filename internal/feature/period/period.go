// Package period reads the schedules of once.Cron and --once-per, and the times and durations in
// the command's flags.
//
//   - All hosts must agree on when a period begins. So a duration counts from a fixed time, and
//     a cron expression is in UTC unless it names a zone. Without one, it is refused on a host
//     whose own zone would give other times.
//   - Periods begin when a cron daemon starts the job, also where the clock changes.
//   - An expression that cron and Kubernetes read differently is refused: see ambiguous.go.
//   - An error says what to write instead.
//
// Package jobrun decides whether a period runs.
package period

import (
	"time"
	_ "time/tzdata" // A scratch container, such as the command's image, has no zoneinfo.

	cron "github.com/netresearch/go-cron"

	"github.com/interlock-go/lock/internal/feature/jobrun"
)

// searchYears limits the search for a scheduled time. The rarest date, 29 February on a
// given weekday, comes at least every 40 years.
const searchYears = 50

// Period is the value of once.Cron and --once-per: a duration or a cron expression.
type Period struct {
	text  string
	every time.Duration // 0 for a cron expression
	zone  *time.Location

	// wall is in UTC, and is given readings of the clock in zone. The library's own rules
	// for daylight saving differ from those of cron daemons.
	wall *cron.SpecSchedule
	// fixed is true if neither the minute nor the hour begins with a star.
	fixed bool
}

func (p *Period) String() string { return p.text }

// Type names the value in help texts.
func (p *Period) Type() string { return "period" }

// IsSet reports whether the flag was given.
func (p *Period) IsSet() bool { return p.text != "" }

// Next returns the first scheduled time after t, in UTC.
//
// Where the clock changes, it follows Vixie cron and its descendants. A fixed time that
// the change skips is scheduled at the change, and one that it repeats counts only the first
// time. Expressions with a star in the minute or hour simply follow the clock.
func (p *Period) Next(t time.Time) time.Time {
	if p.every > 0 {
		return jobrun.Every(p.every)(t)
	}
	// Each turn searches one span in which the zone's offset is constant.
	for span, limit := t.In(p.zone), t.AddDate(searchYears, 0, 0); span.Before(limit); {
		offset := offsetAt(span)
		start, end := span.ZoneBounds()
		if !end.IsZero() && !end.After(span) {
			end = span.Add(time.Hour) // ZoneBounds does this on the last day of a leap year.
		}
		if p.fixed && !start.IsZero() {
			repeated := offsetAt(start.Add(-1)) - offset
			if last := start.Add(repeated - 1); last.After(t) {
				t = last
			}
		}
		wall := p.wall.Next(t.UTC().Add(offset))
		switch found := wall.Add(-offset); {
		case wall.IsZero():
			return time.Time{}
		case end.IsZero() || found.Before(end):
			return found
		case p.fixed && wall.Before(end.Add(offsetAt(end))):
			return end.UTC()
		}
		span, t = end, end.Add(-1)
	}
	return time.Time{}
}

// Latest returns the last scheduled time that is not after t, in UTC. Durations count from
// Monday, 1 January of the year 1, so they agree with a Go program that calls Time.Truncate.
func (p *Period) Latest(t time.Time) time.Time { return jobrun.Schedule(p.Next).Latest(t) }

// At returns the period that --scheduled selects, or the current one if it is not set. A time
// without an offset is in the period's zone. A date alone selects the first period that
// begins on that day, if one does.
func (p *Period) At(scheduled Time) time.Time {
	t := scheduled.value
	if t.IsZero() {
		return p.Latest(time.Now())
	}
	if scheduled.noOffset {
		t = firstReading(t, p.zone)
	}
	if scheduled.dateOnly {
		if first := p.Next(t.Add(-1)); first.In(p.zone).Format(time.DateOnly) == scheduled.value.Format(time.DateOnly) {
			return first
		}
	}
	return p.Latest(t)
}

// firstReading returns the first moment at which the clock in zone has reached wall, which is
// given in UTC. time.Date does not say which time it chooses at a change of the clock.
func firstReading(wall time.Time, zone *time.Location) time.Time {
	before := wall.Add(-24 * time.Hour).In(zone)
	t := wall.Add(-offsetAt(before))
	if offsetAt(t.In(zone)) == offsetAt(before) {
		return t
	}
	change, _ := t.In(zone).ZoneBounds()
	t = wall.Add(-offsetAt(change))
	if t.Before(change) {
		return change
	}
	return t
}

func offsetAt(t time.Time) time.Duration {
	_, seconds := t.Zone()
	return time.Duration(seconds) * time.Second
}
