package jobrun

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/base/backoff"
	"github.com/interlock-go/lock/internal/engine/settings"
	"github.com/interlock-go/lock/internal/feature/private"
)

// A pause is the least time from the start of one attempt at a period to the start of the next. So a
// run that has lasted for its pause is replaced at once. The pauses are 2 s, 6 s, 18 s and so on up
// to 24 min, and then longestPause. None is longer than a sixth of the period.
//
// A day's period therefore has at most maxCount attempts, and one more for each longestPause. Any 24
// hours touch two such periods, so they have at most 8 + 8 + 24 attempts.
const (
	firstPause   = 2 * time.Second
	pauseFactor  = 3
	longestPause = 58 * time.Minute // a scheduler's hourly retry never meets it
	maxCount     = 8

	// freeAttempts need no pause between them, if a scheduler or a person starts each one.
	freeAttempts = 5

	// maxStagger limits the random delay that gives each host a chance at the next attempt.
	maxStagger = 2 * time.Second
)

// pausedError is lock.ErrHeld for a period whose next attempt is not due yet.
type pausedError struct {
	name   string
	period time.Time
	left   time.Duration
	record attempts
}

func (e *pausedError) Error() string {
	return fmt.Sprintf("job %.64q keeps failing, so the next attempt at the period %s may not start for %v",
		e.name, Format(e.period), max(e.left.Round(time.Second), time.Second))
}

func (e *pausedError) Unwrap() error { return lock.ErrHeld }

// IsPaused reports whether err says that the period's next attempt is not due yet.
func IsPaused(err error) bool {
	_, ok := errors.AsType[*pausedError](err)
	return ok
}

// pause returns the pause after count attempts.
func (a *Attempt) pause(count int) time.Duration {
	if count == 0 || count < freeAttempts && !a.job.Loops {
		return 0
	}
	pause := firstPause
	for range count - 1 {
		pause *= pauseFactor
	}
	return min(pause, a.maxPause())
}

func (a *Attempt) maxPause() time.Duration {
	if end, ok := a.periodEnd(); ok {
		return min(longestPause, end.Sub(a.Period)/6)
	}
	return longestPause
}

// periodEnd returns when the next period begins, if that is known and was after the job's start.
func (a *Attempt) periodEnd() (time.Time, bool) {
	if a.job.Schedule == nil {
		return time.Time{}, false
	}
	end := a.job.Schedule.Next(a.Period)
	return end, end.After(a.Period) && end.After(a.job.Started)
}

// checkPause returns a *pausedError if the pause after r has not passed. A wrong clock may have put r
// in the future, so having waited for a whole pause is always enough.
func (a *Attempt) checkPause(r attempts) error {
	pause := a.pause(a.countOf(r))
	left := min(time.Until(r.start().Add(pause)), pause)
	// Such a record would keep out a caller that cannot wait until that time.
	farAhead := !a.job.Loops && time.Until(r.start()) > longestPause
	if left <= 0 || r == a.awaited || farAhead {
		return nil
	}
	return &pausedError{name: a.job.Name, period: a.Period, left: left, record: r}
}

// awaitPause returns nil when the job should try again. It returns an error at once if the job cannot
// wait for the end of the pause. The caller has no lock, so an operator's rerun need not wait.
func (a *Attempt) awaitPause(ctx context.Context, paused *pausedError) error {
	began := time.Now()
	due := began.Add(paused.left)
	if deadline, ok := a.deadline(); ok && due.After(deadline) {
		return a.missed()
	}
	if !a.canWaitUntil(ctx, due) {
		return paused
	}
	count := a.countOf(paused.record)
	if count >= freeAttempts {
		a.warnf(Paused, "%v", paused)
	}
	defer func() {
		a.waited += time.Since(began)
		a.paused += time.Since(began)
	}()
	due = due.Add(a.stagger(count))
	open := private.UntilClose(a.job.Locker)
	for {
		select {
		case <-time.After(min(time.Until(due), maxReadInterval)):
		case <-ctx.Done():
			return fmt.Errorf("%w: %w", ctx.Err(), paused)
		case <-open.Done():
			return fmt.Errorf("once %.64q: %w", a.job.Name, lock.ErrClosed)
		}
		if end, ok := a.periodEnd(); ok && !time.Now().Before(end) {
			return paused
		}
		if !time.Now().Before(due) {
			a.awaited = paused.record
			return nil
		}
		if r, err := readAttempts(ctx, a.job.Locker, a.job.Name); err == nil && r != paused.record {
			return nil // after a rerun, a removal or another host's attempt
		}
	}
}

// stagger returns a delay after a pause. Without it the fastest host would make every attempt, even
// if only that host is broken.
func (a *Attempt) stagger(count int) time.Duration {
	most := min(a.pause(count)/4, maxStagger)
	if a.job.JustFailed {
		a.job.JustFailed = false
		return most + most/2
	}
	return backoff.Jitter(most)
}

// canWaitUntil reports whether all limits of the job's wait are after due.
func (a *Attempt) canWaitUntil(ctx context.Context, due time.Time) bool {
	end, ends := a.periodEnd()
	switch {
	case a.job.Schedule == nil, ends && !due.Before(end): // the wait could delay the next period
		return false
	case a.job.Loops:
		return true
	}
	if deadline, ok := ctx.Deadline(); ok && !due.Before(deadline) {
		return false
	}
	if limit := a.maxWait(); limit > 0 && a.waited+time.Until(due) > limit {
		return false
	}
	// A scheduler may start jobs faster than the pauses let them run, so even an unlimited wait must end.
	return a.job.Wait && a.paused+time.Until(due) <= longestPause
}

// maxWait returns the limit of the job's wait, or 0.
func (a *Attempt) maxWait() time.Duration {
	if a.job.WaitLimit > 0 {
		return a.job.WaitLimit
	}
	if limit := settings.MaxWaitOf(a.job.Options); limit > 0 {
		return limit
	}
	if p, err := private.PartsOf(a.job.Locker); err == nil {
		return p.Setup.MaxWait
	}
	return 0
}
