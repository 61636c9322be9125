// Package jobrun decides whether a period of a scheduled job runs, for package once and for the
// command.
//
// It has one rule: no error means that the period, or a later one of the same schedule, is
// recorded as done. [Job.Begin] follows it up to the start of the work:
//
//  1. A period that is done is skipped, and waits for no lock. That is an error if the record is in
//     the future, or that of another schedule: see conflict.go.
//  2. Otherwise the job takes its locks, and reads the record again under them.
//  3. A period that is still not done starts, unless its deadline has passed. After failed attempts
//     it first waits for a pause that all hosts share: see attempts.go and pause.go.
//  4. A start just before the end of a period that is done counts for the next period.
//  5. A start that has missed its period warns of that, and counts for a later one that is about to
//     begin, or has begun and may still start.
//
// The caller does the work, calls [Attempt.Record] if that succeeded or [Attempt.Uncount] if it was
// stopped, and releases the locks. [Attempt.Run] does that for a function.
package jobrun

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/backoff"
	"github.com/interlock-go/lock/internal/engine/settings"
	"github.com/interlock-go/lock/internal/feature/pair"
	"github.com/interlock-go/lock/internal/feature/private"
)

// Package once exports these errors.
var (
	ErrNotRecorded = errors.New("the job succeeded, but may run again: its success was not recorded")
	ErrMissed      = errors.New("the period was missed")
)

// Job is one start of a scheduled job.
type Job struct {
	Locker  lock.Locker
	Name    string   // of the record, and of the job's own lock
	Locks   []string // further locks
	Options []lock.Option

	Schedule    Schedule      // nil if it is unknown
	Scheduled   time.Time     // the period; if zero, that of Started
	RoundDown   bool          // Scheduled is any time in the period
	Started     time.Time     // when the scheduler started the job
	StartWithin time.Duration // of the period's beginning; 0 for no deadline

	Wait  bool // for the locks, and for a store that is down
	Rerun bool // even if the period is done, its deadline has passed, or a pause has not

	WaitLimit  time.Duration // of Wait, if Locker has one that is not a lock.MaxWait
	NoPause    bool          // the attempt neither waits for a pause nor counts
	Loops      bool          // no scheduler paces the attempts, so every pause applies, whatever the limit of Wait
	JustFailed bool          // on this host, so other hosts should try first

	InspectHolder bool // spend a request on ErrBlocked even before the deadline

	Warn    func(event Event, text string) // called at most once for each Event
	OnEarly func(next time.Time)           // if not nil, called before the wait of rules 4 and 5
}

// Attempt is the result of [Job.Begin].
type Attempt struct {
	Period time.Time    // in UTC and whole milliseconds
	Last   time.Time    // the record; zero if there is none
	Held   lock.Handles // the job's own lock comes first; nil if the period is skipped

	Counted bool // if the work fails, the next attempt waits for a pause

	job     Job
	waited  time.Duration // for locks and pauses
	paused  time.Duration // the part of waited for pauses
	earlier attempts      // the record before this attempt was counted
	awaited attempts      // the record whose whole pause has passed in this process
	warned  []Event
}

// Begin returns with the job's locks if the period is to run, and without them if it is done.
func (j Job) Begin(ctx context.Context) (*Attempt, error) {
	period, err := j.check()
	if err != nil {
		return nil, fmt.Errorf("once %.64q: %w", j.Name, err)
	}
	if j.RoundDown && !j.Scheduled.IsZero() {
		j.Scheduled = period
	}
	a := &Attempt{Period: period, job: j}
	a.checkTime()
	err = a.decide(ctx)
	next, early := a.nextIfEarly()
	paused := IsPaused(err)
	switch later, ok := a.nextAfterMiss(err); {
	case paused && early && ctx.Err() == nil:
		a.warnf(MissedPeriod, "%v; this start counts for the period %s", err, Format(next))
	case paused:
		return nil, err
	case ok && ctx.Err() == nil:
		a.warnf(MissedPeriod, "%v; this start counts for the period %s", a.missed(), Format(later))
		next = later
	case err != nil:
		return nil, a.explainHeld(ctx, err)
	case a.Held != nil || !early || !a.Last.Before(next):
		return a.result()
	}
	if err := a.advance(ctx, next); err != nil {
		return nil, err
	}
	if err := a.decide(ctx); err != nil {
		return nil, a.explainHeld(ctx, err)
	}
	return a.result()
}

// result ends Begin after a decision.
func (a *Attempt) result() (*Attempt, error) {
	if a.Held != nil {
		return a, nil
	}
	if err := a.conflict(a.Last); err != nil {
		return nil, err
	}
	return a, nil
}

// check refuses invalid input before any request, and returns the period.
func (j Job) check() (time.Time, error) {
	for _, name := range j.Locks {
		if err := settings.CheckName(name); err != nil {
			return time.Time{}, fmt.Errorf("further lock: %w", err)
		}
	}
	period := j.Scheduled
	if j.Schedule != nil && (period.IsZero() || j.RoundDown) {
		if period.IsZero() {
			period = j.Started
		}
		period = j.Schedule.Latest(period)
		if !j.Schedule.Has(period) {
			return period, fmt.Errorf("%w: the schedule has no current period: it needs fixed times, and one in the past", lock.ErrInvalid)
		}
	}
	if period.Before(time.UnixMilli(1)) || period.After(time.UnixMilli(driver.MaxRecord)) {
		return period, fmt.Errorf("%w: the scheduled time %v is not between 1970 and 9999", lock.ErrInvalid, period)
	}
	if j.isClockReading() {
		return period, fmt.Errorf("%w: the scheduled time %s is a reading of this host's clock, so every host would run the job: "+
			"pass the start of the period, such as time.Now().Truncate(time.Hour), or the zero Time with a schedule such as once.Every", lock.ErrInvalid, Format(j.Scheduled))
	}
	return wholeMillis(period), nil
}

// decide applies rules 1 to 3, and sets Held if the period is to run.
func (a *Attempt) decide(ctx context.Context) error {
	for {
		err := a.decideOnce(ctx)
		paused, ok := errors.AsType[*pausedError](err)
		if !ok {
			return err
		}
		if err := a.awaitPause(ctx, paused); err != nil {
			return err
		}
	}
}

// decideOnce is decide without the wait for a pause.
func (a *Attempt) decideOnce(ctx context.Context) error {
	found, err := a.read(ctx)
	switch {
	case err == nil && a.isDone(found):
		a.skip(ctx, found)
		return nil
	case err == nil:
		a.checkRecord(found)
	case !a.job.Wait || !errors.Is(err, lock.ErrUnavailable):
		return err
	}

	held, found, err := a.acquireUnlessDone(ctx)
	switch {
	case err != nil && a.isDone(found):
		a.skip(ctx, found)
		return nil
	case err != nil:
		return err
	}
	private.StartMaxHold(held) // the wait for one lock must not use up the time of another
	err = a.decideLocked(ctx, held)
	if a.Held == nil {
		private.SkipMinHold(held)
		_ = held.Release(ctx) // what is not confirmed goes on in the background
	}
	return err
}

// decideLocked is the part of decide that needs the job's own lock.
func (a *Attempt) decideLocked(ctx context.Context, held lock.Handles) error {
	ctx, cancelAll := held.Join(ctx)
	defer cancelAll()
	ctx, cancelOwn := held[0].Join(ctx) // a store rules out a stale read only if lock.FromContext finds this lock
	defer cancelOwn()
	ctx, cancel := context.WithTimeout(ctx, retryTimeout)
	defer cancel()
	var found record
	err := retry(ctx, func() (err error) {
		found, err = a.read(ctx)
		return err
	})
	if err == nil {
		a.checkRecord(found)
	}
	if a.isDone(found) {
		if found.unequal {
			_ = a.write(ctx, found.last) // the next start tries again
		}
		return nil
	}
	if err := a.checkStart(held, err); err != nil {
		return err
	}
	err = a.admit(ctx)
	if err := a.checkStart(held, err); err != nil { // time has passed
		return err
	}
	a.Held = held
	return nil
}

// checkStart returns why the work may not start now. err is that of the last request under held.
func (a *Attempt) checkStart(held lock.Handles, err error) error {
	// After a loss another host may have run the period, and a read that it ended is no outage.
	if err := cmp.Or(held.Err(), err); err != nil {
		return err
	}
	// Further locks are missing only after the deadline, but the clock can be set back.
	if a.isLate() || len(held) < len(a.names()) {
		return a.missed()
	}
	return nil
}

// skip ends an attempt that found its period done without the lock.
func (a *Attempt) skip(ctx context.Context, r record) {
	a.checkRecord(r)
	if r.unequal {
		_, _, _ = pair.TryCopyRecord(ctx, a.job.Locker, a.job.Name) // the next start tries again
	}
}

// A start is early if it comes within this part of a period, and within maxEarly, of the next
// one. maxEarly is below a minute, so that a retry from cron in a period's last minute is not.
const (
	earlyDivisor = 10
	maxEarly     = 30 * time.Second
)

// earlyLimit returns how long before a period a start may have been meant for it.
func (a *Attempt) earlyLimit() time.Duration {
	length := a.job.StartWithin // the only hint without a schedule
	if a.job.Schedule != nil {
		length = max(a.job.Schedule.after(a.Period.UnixMilli()).Sub(a.Period), 0)
	}
	return min(length/earlyDivisor, maxEarly)
}

// nextIfEarly returns the next period, if the start may have been meant for that.
func (a *Attempt) nextIfEarly() (time.Time, bool) {
	if !a.job.Scheduled.IsZero() {
		return time.Time{}, false
	}
	next := a.job.Schedule.after(a.Period.UnixMilli())
	return next, next.After(a.Period) && next.Sub(a.job.Started) <= a.earlyLimit()
}

// advance waits until the period next begins.
func (a *Attempt) advance(ctx context.Context, next time.Time) error {
	if a.job.OnEarly != nil {
		a.job.OnEarly(next)
	}
	pause := min(max(time.Until(next), 0), maxEarly) // the clock may have been set back
	if !backoff.Sleep(ctx, pause) {
		return fmt.Errorf("once %.64q: waiting for the period %s: %w", a.job.Name, Format(next), ctx.Err())
	}
	a.Period = next
	return nil
}
