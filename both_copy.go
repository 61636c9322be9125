package lock

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/interlock-go/lock/internal/base/backoff"
)

// copyOwner is the owner label of a job's lock while its record is copied. It tells other
// processes that the holder does not run the job, so it must not change.
const copyOwner = "interlock:copy-record"

// forCopy replaces the Locker's defaults. It keeps the TTL, since another may need another session.
var forCopy = option(func(s *settings) error {
	*s = settings{ttl: s.ttl, grace: s.grace, owner: copyOwner}
	return nil
})

// copyRecordsInBackground copies the records of the jobs between the two stores of l, and logs
// each outcome. It ends with l's Close.
func copyRecordsInBackground(l Locker, names []string) {
	o, err := innermost(l)
	if err != nil {
		return
	}
	for _, name := range slices.Compact(slices.Sorted(slices.Values(names))) {
		go func() { // one job that is running must not delay the others
			switch last, copied, err := o.CopyRecord(o.open, name); {
			case err != nil:
				o.tell(slog.LevelWarn, "record not copied", "name", name, "err", err)
			case last.IsZero():
				o.tell(slog.LevelWarn, "no record on either store: check the job's name", "name", name)
			case copied:
				o.tell(slog.LevelInfo, "record copied", "name", name, "period", last)
			default:
				o.tell(slog.LevelInfo, "record is already on both stores", "name", name, "period", last)
			}
		}()
	}
}

// CopyOwner returns copyOwner, for package optional.
func (option) CopyOwner() string { return copyOwner }

// CopyRecord repeats TryCopyRecord while the job runs or a store is unavailable. It does not queue
// for the lock: a job that succeeds on both stores leaves nothing to copy.
func (l *locker) CopyRecord(ctx context.Context, name string) (last time.Time, copied bool, err error) {
	pause := backoff.Exponential{Min: 50 * time.Millisecond, Max: 2 * time.Second}
	for {
		last, copied, err = l.TryCopyRecord(ctx, name)
		if !errors.Is(err, ErrHeld) && !errors.Is(err, ErrUnavailable) {
			return last, copied, err
		}
		if !pause.Started() {
			l.tell(slog.LevelInfo, "record not copied yet, retrying", "name", name, "err", err)
		}
		l.sleep(ctx, pause.Next())
		if l.isOver(ctx) {
			return time.Time{}, false, l.wrap(copyOp, name, l.over(ctx, errors.Unwrap(err)))
		}
	}
}

const copyOp = "copy the record of"

// TryCopyRecord raises the lower record of the two stores to the other, under the job's lock. It
// takes no lock if they are equal. last is zero if neither store has a record.
func (l *locker) TryCopyRecord(ctx context.Context, name string) (last time.Time, copied bool, err error) {
	b, ok := l.store.(*both)
	if !ok {
		return last, false, l.wrap(copyOp, name, fmt.Errorf("%w: there is no second store", ErrInvalid))
	}
	for _, s := range b.sides {
		if !s.promise.Records {
			return last, false, l.wrap(copyOp, name, unsupported(s.promise, "cannot keep a record of success"))
		}
	}
	millis, unequal, err := b.CompareRecords(ctx, name)
	err = l.wrap(copyOp, name, err)
	if unequal {
		err = TryDo(ctx, l, name, func(ctx context.Context, _ *Handle) (err error) {
			millis, unequal, err = b.CompareRecords(ctx, name)
			if unequal {
				err = b.RaiseRecord(ctx, name, millis)
			}
			return l.wrap(copyOp, name, err)
		}, forCopy)
	}
	if errors.Is(err, ErrLost) {
		err = l.wrap(copyOp, name, fmt.Errorf("%w: the lock was lost", ErrUnavailable))
	}
	if err != nil || millis == 0 {
		return last, false, err
	}
	return time.UnixMilli(millis).UTC(), unequal, nil
}
