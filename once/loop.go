package once

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime/debug"
	"slices"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/backoff"
	"github.com/interlock-go/lock/internal/feature/jobrun"
	"github.com/interlock-go/lock/internal/feature/private"
)

const (
	// The pause after an error of the store doubles between these two. It begins lower if periods are
	// short. Package jobrun has the pauses after a failure of the job.
	shortestPause = time.Second
	longestPause  = 5 * time.Minute

	// shortestWait leaves an attempt at the end of its period the time for the store's answer.
	shortestWait = time.Second
	// clockInterval is how often a sleeping Loop reads the wall clock, which timers do not follow.
	clockInterval = time.Minute
)

// Loop runs fn once in each period of schedule, which is [Every], [Cron] or [Schedule]. Call it on every
// host. It calls [Do] with opts, and begins with the current period. So a job that is due runs at
// once, unless [StartWithin] has passed.
//
// If fn fails or panics, or its host dies, another host takes over. The hosts try again after the pauses
// that the package comment describes, until the next period begins. Loop waits for the lock for as long,
// whatever the Locker's MaxWait is. The Locker's MaxHold limits each attempt. Periods that pass
// entirely during a long run or an outage are skipped, and [Run].Previous shows the gap.
//
// Loop logs fn's errors, its panics with their stacks, and missed periods, to the Locker's [lock.Logger]
// or else to [slog.Default]. It returns only after fn has returned, for one of these reasons:
//
//   - ctx has ended. Loop returns nil.
//   - The Locker was closed. Loop returns lock.ErrClosed.
//   - Retrying would not help: lock.ErrRefused (such as a wrong password), lock.ErrInvalid or
//     lock.ErrUnsupported. An outage of the store does not end Loop, nor does any error of fn.
func Loop(ctx context.Context, l lock.Locker, name string, schedule ScheduleOption, fn func(ctx context.Context, r Run) error, opts ...lock.Option) error {
	opts = slices.Concat(opts, []lock.Option{schedule})
	var j jobrun.Job
	if err := apply(&j, opts); err != nil {
		return fmt.Errorf("once %.64q: %w", name, err)
	}
	if ctx == nil || fn == nil || j.Schedule == nil {
		return fmt.Errorf("once %.64q: %w: Loop needs a Context, a function, and once.Every, once.Cron or once.Schedule", name, lock.ErrInvalid)
	}
	lp := loop{locker: l, name: name, fn: fn, opts: opts, open: private.UntilClose(l)}
	for ctx.Err() == nil {
		if lp.open.Err() != nil {
			return fmt.Errorf("once %.64q: %w", name, lock.ErrClosed)
		}
		p, err := currentPeriod(j.Schedule)
		if err != nil {
			return fmt.Errorf("once %.64q: %w", name, err)
		}
		if err := lp.run(ctx, p); err != nil {
			return err
		}
		lp.awaitEnd(ctx, p)
	}
	return nil
}

// period is the time from one scheduled time to the next.
type period struct {
	start time.Time // zero before the schedule's first time
	end   time.Time
}

func currentPeriod(s jobrun.Schedule) (period, error) {
	now := time.Now()
	p := period{start: s.Latest(now), end: s.Next(now)}
	if !s.Has(cmp.Or(p.start, p.end)) {
		return p, fmt.Errorf("%w: the schedule needs fixed times, on which all hosts agree: for an interval, use once.Every", lock.ErrInvalid)
	}
	if !p.end.After(now) { // the schedule has no further time
		p.end = time.UnixMilli(driver.MaxRecord)
	}
	return p, nil
}

// isCurrent is also false if the clock was set back.
func (p period) isCurrent() bool {
	now := time.Now()
	return !now.Before(p.start) && now.Before(p.end)
}

// loop has the arguments of Loop.
type loop struct {
	locker lock.Locker
	name   string
	fn     func(context.Context, Run) error
	opts   []lock.Option
	open   context.Context // ends when Close begins
}

// run repeats attempts until the period has succeeded, is over or cannot start, or Loop must end. It
// returns only an error that will not pass.
func (lp *loop) run(ctx context.Context, p period) error {
	if p.start.IsZero() {
		return nil
	}
	pause := backoff.Exponential{Min: min(shortestPause, p.end.Sub(p.start)/10), Max: longestPause}
	var last outcome
	for {
		var err error
		last, err = lp.attempt(ctx, p, last)
		failure := last.failure
		if err == nil || failure == nil && jobrun.IsPaused(err) { // the pause outlasts the period, or ctx
			return nil
		}
		ending := ctx.Err() != nil || lp.open.Err() != nil
		interrupted := ending && jobrun.IsInterruption(ctx, failure)
		missed := failure == nil && errors.Is(err, ErrMissed)
		switch {
		case failure != nil && !interrupted:
			lp.log(ctx, slog.LevelError, "once: the job failed", p, err)
		case ending && !errors.Is(err, ErrNotRecorded):
		case !ending && !isTemporary(err):
			return err
		case errors.Is(err, lock.ErrHeld) && !missed:
			lp.log(ctx, slog.LevelInfo, "once: another run still has the lock", p, err)
		default:
			lp.log(ctx, slog.LevelError, "once: an attempt failed", p, err)
		}
		if ending || missed {
			return nil
		}
		if last.counted && failure != nil {
			pause.Reset() // just long enough for a waiting host to get the lock
		}
		if !lp.sleep(ctx, min(pause.Next(), time.Until(p.end))) || !p.isCurrent() {
			return nil
		}
	}
}

// outcome is what has become of fn in an attempt.
type outcome struct {
	failure   error
	counted   bool // see [jobrun.Attempt].Counted
	succeeded bool // in this attempt or an earlier one, so only the record may be missing
}

// attempt is Do for the period p, after an attempt with the outcome last.
func (lp *loop) attempt(ctx context.Context, p period, last outcome) (outcome, error) {
	o := outcome{succeeded: last.succeeded}
	j := jobrun.Job{
		Locker: lp.locker, Name: lp.name, Scheduled: p.start, Wait: true,
		Loops: true, NoPause: last.succeeded, JustFailed: last.failure != nil,
	}
	wait := lock.MaxWait(max(time.Until(p.end), shortestWait))
	a, err := begin(ctx, j, slices.Concat([]lock.Option{wait}, lp.opts))
	if err != nil {
		return o, err
	}
	o.counted = a.Counted
	err = run(ctx, a, func(ctx context.Context, r Run) error {
		if !o.succeeded {
			o.failure = lp.call(ctx, r)
			o.succeeded = o.failure == nil
		}
		return o.failure
	})
	return o, err
}

// call calls fn, and returns its panic as an error.
func (lp *loop) call(ctx context.Context, r Run) (err error) {
	defer func() {
		if value := recover(); value != nil {
			err = &panicError{value: fmt.Sprint(value), stack: string(debug.Stack())}
		}
	}()
	return lp.fn(ctx, r)
}

type panicError struct{ value, stack string }

func (e *panicError) Error() string { return "panic: " + e.value }

// awaitEnd returns when the period is over, or Loop must end.
func (lp *loop) awaitEnd(ctx context.Context, p period) {
	for p.isCurrent() {
		if !lp.sleep(ctx, min(time.Until(p.end), clockInterval)) {
			return
		}
	}
}

// sleep waits for d, and returns false if ctx ends or Close begins first.
func (lp *loop) sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
	case <-lp.open.Done():
	}
	return false
}

// isTemporary reports whether a later attempt may succeed after this error of Do.
func isTemporary(err error) bool {
	return isAny(err, lock.ErrHeld, lock.ErrUnavailable, lock.ErrLost, lock.ErrReleased, ErrMissed)
}

func isAny(err error, targets ...error) bool {
	return slices.ContainsFunc(targets, func(target error) bool { return errors.Is(err, target) })
}

func (lp *loop) log(ctx context.Context, level slog.Level, text string, p period, err error) {
	args := []any{"job", lp.name, "period", p.start, "err", err}
	if panicked, ok := errors.AsType[*panicError](err); ok {
		args = append(args, "stack", panicked.stack)
	}
	loggerOf(lp.locker).Log(ctx, level, text, args...)
}
