package once

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/backoff"
	"github.com/interlock-go/lock/internal/engine/optional"
)

const (
	retryTimeout    = 30 * time.Second // for reading or writing the record under the lock
	shutdownTimeout = 5 * time.Second  // for writing it after the caller's ctx has ended
)

// Last returns the latest period of the job name that succeeded, in UTC, or the zero Time if
// none has. It makes one attempt, and takes no lock.
func Last(ctx context.Context, l lock.Locker, name string) (time.Time, error) {
	last, _, err := read(ctx, l, name)
	return last, err
}

// twoRecorders is the Recorder of a Locker that is moving to another store.
type twoRecorders interface {
	CompareRecords(ctx context.Context, name string) (latest int64, unequal bool, err error)
}

// read is Last, and also reports whether one of two stores lacks that record.
func read(ctx context.Context, l lock.Locker, name string) (time.Time, bool, error) {
	var millis int64
	var unequal bool
	err := optional.UseRecord(ctx, l, "read the record of", name, func(ctx context.Context, r driver.Recorder) (err error) {
		if two, ok := r.(twoRecorders); ok {
			millis, unequal, err = two.CompareRecords(ctx, name)
		} else {
			millis, err = r.ReadRecord(ctx, name)
		}
		return err
	})
	if err != nil || millis == 0 {
		return time.Time{}, false, err
	}
	return time.UnixMilli(millis).UTC(), unequal, nil
}

// Remove removes the record of the job name, so that its next attempt runs, whatever the period.
// Use it for a job that is retired, or a record that a wrong clock has put in the future. It
// returns nil if there is none. A job that is running writes a new record when it succeeds.
func Remove(ctx context.Context, l lock.Locker, name string) error {
	return optional.UseRecord(ctx, l, "remove the record of", name, func(ctx context.Context, r driver.Recorder) error {
		return r.RemoveRecord(ctx, name)
	})
}

// raise records a success. It outlasts ctx: the work is done, and would be repeated.
func raise(ctx context.Context, l lock.Locker, name string, scheduled time.Time) error {
	writing, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	defer context.AfterFunc(ctx, func() {
		select {
		case <-time.After(shutdownTimeout):
			cancel()
		case <-writing.Done():
		}
	})()
	err := retry(writing, func(ctx context.Context) error { return write(ctx, l, name, scheduled) })
	if err != nil {
		return fmt.Errorf("%w: %w", ErrNotRecorded, err)
	}
	return nil
}

// write makes one attempt to raise the record.
func write(ctx context.Context, l lock.Locker, name string, scheduled time.Time) error {
	return optional.UseRecord(ctx, l, "write the record of", name, func(ctx context.Context, r driver.Recorder) error {
		return r.RaiseRecord(ctx, name, scheduled.UnixMilli())
	})
}

// retry repeats attempt while the store is unavailable, until ctx ends or for retryTimeout.
func retry(ctx context.Context, attempt func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, retryTimeout)
	defer cancel()
	pause := backoff.Exponential{Min: 50 * time.Millisecond, Max: time.Second}
	for {
		err := attempt(ctx)
		if !errors.Is(err, lock.ErrUnavailable) {
			return err
		}
		if !backoff.Sleep(ctx, pause.Next()) {
			if !errors.Is(err, ctx.Err()) {
				err = fmt.Errorf("%w: %w", ctx.Err(), err)
			}
			return err
		}
	}
}
