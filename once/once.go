// Package once runs a scheduled job once per period, on whichever host gets to it first.
//
// Every host calls [Do] with the time for which the job was scheduled:
//
//	hour := time.Now().Truncate(time.Hour)
//	err := once.Do(ctx, locker, "report", hour, func(ctx context.Context, r once.Run) error {
//		return buildReport(ctx, r.Previous, r.Scheduled)
//	})
//
// The store records the latest scheduled time that succeeded, and a period runs only if it
// is later than that record. The record does not expire. So a period that has succeeded
// does not run again, however long the job took. A period that failed, or whose process was
// killed, runs at the next attempt.
//
// # What it does not promise
//
// Work can run twice. The record is written after the work, so the work is repeated if the
// process dies in between or the store is unavailable. It is also repeated if it continues
// after its lock was lost, or if the store loses its data. Make the work idempotent, or let
// your storage check [Run].Token.
//
// A missed period does not run once a later one has succeeded. [Run].Previous tells the job
// how much to catch up. For the same reason, a host whose clock is far ahead blocks all
// periods up to its own: see [Remove].
//
// The advisory locks of postgres:// and mysql:// keep no records, so every function returns
// lock.ErrUnsupported there. Use postgres+table:// or mysql+table:// instead.
//
// The [guide] has recipes for schedulers and for monitoring.
//
// [guide]: https://github.com/interlock-go/lock/blob/main/docs/jobs.md
package once

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/engine/optional"
)

// Run is one attempt at a period. Its times are in UTC, and in whole milliseconds.
type Run struct {
	Scheduled time.Time  // the period
	Previous  time.Time  // the latest period that has succeeded; zero if none has
	Token     lock.Token // the lock's fencing token; 0 if the store has none
}

// ErrNotRecorded says that the job succeeded, but the store did not confirm the record. The
// period may run again.
var ErrNotRecorded = errors.New("the job succeeded, but may run again: its success was not recorded")

// Do runs fn for the period scheduled, unless that or a later period of the job name has
// succeeded. It returns nil if the period has succeeded, now or before. All hosts must pass the
// same time for one period, such as the start of the hour: not time.Now().
//
// fn runs under the exclusive lock name, for which Do waits as [lock.Do] does, with opts. So if
// another host is running the job, Do takes over when that fails. fn's ctx ends with ctx or with
// the lock, and [lock.FromContext] returns the lock.
//
// If fn returns nil the period has succeeded, so a function that stops early must return an
// error. Do then writes the record. It tries for up to 30 s, or for 5 s after ctx has ended, and
// returns ErrNotRecorded if that fails. If the lock was lost meanwhile, the record is written
// too, and the error is lock.ErrLost.
func Do(ctx context.Context, l lock.Locker, name string, scheduled time.Time, fn func(ctx context.Context, r Run) error, opts ...lock.Option) error {
	return job{locker: l, name: name, scheduled: scheduled, fn: fn, wait: true}.do(ctx, opts)
}

// TryDo is Do with one attempt: it returns lock.ErrHeld at once if the period has not succeeded
// yet, and another host has the lock. It waits only for a host that is copying the job's record to
// another store.
func TryDo(ctx context.Context, l lock.Locker, name string, scheduled time.Time, fn func(ctx context.Context, r Run) error, opts ...lock.Option) error {
	return job{locker: l, name: name, scheduled: scheduled, fn: fn}.do(ctx, opts)
}

// Redo is Do for an operator: it runs fn even if the period has succeeded. The record does not
// fall, so Run.Previous may be later than Run.Scheduled.
func Redo(ctx context.Context, l lock.Locker, name string, scheduled time.Time, fn func(ctx context.Context, r Run) error, opts ...lock.Option) error {
	return job{locker: l, name: name, scheduled: scheduled, fn: fn, wait: true, again: true}.do(ctx, opts)
}

// job is one call of Do, TryDo or Redo.
type job struct {
	locker    lock.Locker
	name      string
	scheduled time.Time
	fn        func(context.Context, Run) error
	wait      bool // for the lock
	again     bool // run even if the period has succeeded
}

func (j job) do(ctx context.Context, opts []lock.Option) error {
	switch {
	case j.fn == nil:
		return fmt.Errorf("once %.64q: %w: nil function", j.name, lock.ErrInvalid)
	case j.scheduled.Before(time.UnixMilli(1)) || j.scheduled.After(time.UnixMilli(driver.MaxRecord)):
		return fmt.Errorf("once %.64q: %w: the scheduled time %v is not between 1970 and 9999", j.name, lock.ErrInvalid, j.scheduled)
	}
	j.scheduled = time.UnixMilli(j.scheduled.UnixMilli()).UTC()

	// A period that is done need not wait for the lock, which a later one may have.
	switch last, unequal, err := read(ctx, j.locker, j.name); {
	case err == nil && j.isDone(last):
		if unequal {
			_, _, _ = optional.TryCopyRecord(ctx, j.locker, j.name) // the next call tries again
		}
		return nil
	case err != nil && !(j.wait && errors.Is(err, lock.ErrUnavailable)):
		return err
	}

	opts = slices.Concat(opts, []lock.Option{lock.Slots(1)}) // even if the Locker's default is a shared lock
	opts = append(opts, optional.TokenIfAny())
	withLock := tryPastCopy
	if j.wait {
		withLock = lock.Do
	}
	skipped := false
	err := withLock(ctx, j.locker, j.name, func(locked context.Context, h *lock.Handle) error {
		var last time.Time
		var unequal bool
		err := retry(locked, func(ctx context.Context) (err error) {
			last, unequal, err = read(ctx, j.locker, j.name)
			return err
		})
		if skipped = err == nil && j.isDone(last); skipped {
			if unequal {
				_ = write(locked, j.locker, j.name, last) // the next call tries again
			}
			return nil
		}
		// After a loss another host may have run the period, and a read that it ended is no outage.
		if err := cmp.Or(h.Err(), err); err != nil {
			return err
		}
		token, _ := h.Token()
		if err := j.fn(locked, Run{Scheduled: j.scheduled, Previous: last, Token: token}); err != nil {
			return err
		}
		return raise(ctx, j.locker, j.name, j.scheduled)
	}, opts...)
	if skipped {
		return nil
	}
	return err
}

// tryPastCopy is lock.TryDo, but waits for a holder that only copies the job's record.
func tryPastCopy(ctx context.Context, l lock.Locker, name string, fn func(context.Context, *lock.Handle) error, opts ...lock.Option) (err error) {
	_ = optional.TryPastCopy(ctx, l, func() error {
		ran := false
		err = lock.TryDo(ctx, l, name, func(ctx context.Context, h *lock.Handle) error {
			ran = true
			return fn(ctx, h)
		}, opts...)
		if ran { // an ErrHeld is the job's own
			return nil
		}
		return err
	})
	return err
}

func (j job) isDone(last time.Time) bool { return !j.again && !last.Before(j.scheduled) }
