package jobrun

import (
	"fmt"
	"slices"
	"time"
)

// Event names a warning. Its values appear in logs and in the command's JSON.
type Event string

// What a job warns of.
const (
	FutureRecord  Event = "future-record"  // the record blocks periods to come
	ForeignRecord Event = "foreign-record" // the record may be that of another schedule
	WrongTime     Event = "wrong-time"     // other hosts would not pass the same scheduled time
	NotRecorded   Event = "not-recorded"   // the work has ended without an error, and has no record
	MissedPeriod  Event = "missed-period"  // the start goes on to a later period
	Paused        Event = "paused"         // the job keeps failing, and the start waits for a long pause
	NotCounted    Event = "not-counted"    // the record of attempts cannot be used
)

// toleratedSkew is how far another host's clock may be ahead.
const toleratedSkew = time.Minute

// IsFuture reports whether t is too far ahead of now to come from a clock that is right.
func IsFuture(t, now time.Time) bool { return t.Sub(now) > toleratedSkew }

func (a *Attempt) warnf(event Event, format string, args ...any) {
	if !slices.Contains(a.warned, event) {
		a.warned = append(a.warned, event)
		a.job.Warn(event, fmt.Sprintf(format, args...))
	}
}

// checkTime warns of an odd scheduled time, on which all hosts may still agree.
func (a *Attempt) checkTime() {
	var problem string
	switch j := a.job; {
	case j.Scheduled.IsZero():
		return
	case IsFuture(a.Period, j.Started):
		problem = "is in the future, so its success blocks every period until then"
	case j.Schedule != nil && !j.Schedule.Has(a.Period):
		problem = "is not a time of the job's schedule, so other hosts may repeat its period"
	case !j.Scheduled.Equal(a.Period):
		problem = "looks like a reading of the clock, so other hosts may repeat its period: pass the period's start"
	default:
		return
	}
	a.warnf(WrongTime, "the scheduled time %s of %q %s", Format(a.job.Scheduled), a.job.Name, problem)
}

// checkRecord sets Last, and warns of a record that this job would not have written, unless that is
// an error.
func (a *Attempt) checkRecord(r record) {
	a.Last = r.last
	name, last, s := a.job.Name, Format(r.last), a.job.Schedule
	switch {
	case r.last.IsZero() || r.last.Equal(a.Period) || a.conflict(r.last) != nil:
	case r.last.After(a.Period) && a.blocksFuture(r.last):
		a.warnf(FutureRecord, "the last success of %q is in the future, so no period runs until after %s", name, last)
	case !a.knowsSchedule() && a.isDone(r):
		a.warnf(ForeignRecord, "the period %s of %q is skipped, and may never have run: the last success, %s, is later",
			Format(a.Period), name, last)
	case s == nil || s.Has(r.last):
	case a.isDone(r):
		a.warnf(ForeignRecord, "the last success of %q, %s, is not a time of this schedule, and counts for the period %s", name, last, Format(a.Period))
	default:
		a.warnf(ForeignRecord, "the last success of %q, %s, is not a time of this schedule", name, last)
	}
}

// blocksFuture is IsFuture, and also true if periods are so short that last skips one.
func (a *Attempt) blocksFuture(last time.Time) bool {
	now := time.Now()
	if a.job.Schedule != nil {
		if next := a.job.Schedule.after(now.UnixMilli()); !next.IsZero() && last.After(next) {
			return true
		}
	}
	return IsFuture(last, now)
}
