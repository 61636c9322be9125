package jobrun

import (
	"fmt"
	"time"
)

// A record is only a time. If it is not a time of the job's schedule, then either the schedule was
// edited, or another job has the same name, and nothing says which. So:
//
//   - The record stands for the nearest period, which does not run: after an edit that would be a
//     repeat. Later periods run.
//   - A start that the record keeps from running fails: with a shared name the job may never run.
//   - It succeeds only if the record is within a day of the period, and the start comes more than
//     a day after both. By then a job with a shared name has failed at its first start, and the
//     retries of an edited monthly job need not fail for weeks.

// ConflictError is ErrMissed for a period that is kept from running by a record that this job would
// not have written.
type ConflictError struct {
	Event  Event // FutureRecord or ForeignRecord
	Period time.Time

	name, reason string
}

func (e *ConflictError) Error() string {
	return fmt.Sprintf("job %.64q: %v: %s did not run, because %s", e.name, ErrMissed, Format(e.Period), e.reason)
}

func (e *ConflictError) Unwrap() error { return ErrMissed }

// knowsSchedule reports whether the job's own records are times of its schedule. They are not if
// the hosts agree on other times, such as a local midnight.
func (a *Attempt) knowsSchedule() bool { return a.job.Schedule != nil && a.job.Schedule.Has(a.Period) }

// isDone reports whether the record keeps the period from running.
func (a *Attempt) isDone(r record) bool {
	switch {
	case a.job.Rerun || r.last.IsZero():
		return false
	case !r.last.Before(a.Period):
		return true
	}
	s := a.job.Schedule
	return a.knowsSchedule() && !s.Has(r.last) && s.Nearest(r.last).Equal(a.Period)
}

// conflict returns a *ConflictError if last keeps the period from running, and does not show that it,
// or a later one, has succeeded.
func (a *Attempt) conflict(last time.Time) error {
	if last.Equal(a.Period) || !a.isDone(record{last: last}) {
		return nil
	}
	now, s := time.Now(), a.job.Schedule
	// A caller whose own times are ahead may find a record that is about as far ahead.
	aheadOfCaller := last.Sub(a.Period) > a.Period.Sub(now)
	switch {
	case IsFuture(last, now) && aheadOfCaller:
		return &ConflictError{FutureRecord, a.Period, a.job.Name, fmt.Sprintf("the last success, %s, is in the future", Format(last))}
	case !a.knowsSchedule() || s.Has(last) || a.isRetryAfterEdit(last):
		return nil
	}
	resumes := s.after(s.Nearest(last).UnixMilli())
	return &ConflictError{ForeignRecord, a.Period, a.job.Name, fmt.Sprintf(
		"the last success, %s, is not a time of this schedule; after an edit of the schedule, the job goes on at %s", Format(last), Format(resumes))}
}

// isRetryAfterEdit applies the third rule above.
func (a *Attempt) isRetryAfterEdit(last time.Time) bool {
	const day = 24 * time.Hour
	dayAfterBoth := a.Period.Add(max(last.Sub(a.Period), 0) + day)
	next := a.job.Schedule.after(a.Period.UnixMilli())
	return last.Sub(a.Period).Abs() <= day && a.job.Started.After(dayAfterBoth) && next.After(dayAfterBoth)
}
