package jobrun

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/interlock-go/lock"
)

// ErrBlocked marks a lock.ErrHeld that is not routine, since the holder is not known to run this period.
var ErrBlocked = errors.New("cannot start")

// MissedError is ErrMissed with its period.
type MissedError struct {
	Period time.Time

	name        string
	startWithin time.Duration
}

func (e *MissedError) Error() string {
	return fmt.Sprintf("job %.64q: %v: %s has not succeeded, and had to start within %v", e.name, ErrMissed, Format(e.Period), e.startWithin)
}

func (e *MissedError) Unwrap() error { return ErrMissed }

func (a *Attempt) missed() error { return &MissedError{a.Period, a.job.Name, a.job.StartWithin} }

// deadline returns the last moment at which the period may start, if there is one.
func (a *Attempt) deadline() (time.Time, bool) {
	return a.Period.Add(a.job.StartWithin), a.job.StartWithin > 0 && !a.job.Rerun
}

func (a *Attempt) isLate() bool {
	deadline, ok := a.deadline()
	return ok && time.Now().After(deadline)
}

// nextAfterMiss applies rule 5 to the error of decide. The later period may get no other start: this
// one was meant for it, or has kept the scheduler from making one.
func (a *Attempt) nextAfterMiss(err error) (time.Time, bool) {
	next, early := a.nextIfEarly()
	// A host that starts at the same moment has the lock while it confirms the miss.
	missed := errors.Is(err, ErrMissed) || early && a.isLate() && errors.Is(err, lock.ErrHeld)
	if !missed || !a.job.Scheduled.IsZero() {
		return time.Time{}, false
	}
	now := time.Now()
	if !early || next.Before(now) {
		next = a.job.Schedule.Latest(now)
	}
	return next, next.After(a.Period) && now.Sub(next) < a.job.StartWithin
}

// explainHeld adds ErrBlocked or ErrMissed to an ErrHeld, unless the holder seems to run this period.
func (a *Attempt) explainHeld(ctx context.Context, err error) error {
	late := a.isLate()
	if !errors.Is(err, lock.ErrHeld) || errors.Is(ctx.Err(), context.Canceled) || a.job.Rerun || !late && !a.job.InspectHolder {
		return err
	}
	since := a.heldSince(ctx)
	earlier := !since.IsZero() && a.Period.Sub(since) > a.earlyLimit()
	deadline, _ := a.deadline()
	switch {
	case earlier && late:
		return fmt.Errorf("%w; it %w while an earlier run has the lock: %w", a.missed(), ErrBlocked, err)
	case earlier:
		return fmt.Errorf("the period %s %w while an earlier run has the lock: %w", Format(a.Period), ErrBlocked, err)
	case late && (since.Before(a.Period) || since.After(deadline)):
		return fmt.Errorf("the period %s %w any more, and is missed unless the holder is running it: %w", Format(a.Period), ErrBlocked, err)
	}
	return err
}

// heldSince returns when the holder asked for the job's own lock, or the zero Time if that is unknown.
func (a *Attempt) heldSince(ctx context.Context) time.Time {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), lastReadTimeout)
	defer cancel()
	all, _ := lock.Inspect(ctx, a.job.Locker, a.job.Name)
	if len(all) == 0 || all[0].Waits {
		return time.Time{}
	}
	return all[0].Since
}
