package jobrun

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/await"
	"github.com/interlock-go/lock/internal/engine/settings"
	"github.com/interlock-go/lock/internal/feature/private"
)

// A job's second record counts its attempts, so that all hosts share the pauses of pause.go.
//
//  1. The record is raised under the job's lock, before the work. So a crash counts as a failure.
//  2. It contains the start of the last attempt, and the count. A start before the period does not
//     count. The count stops at maxCount, and falls by one for each longestPause without an attempt.
//  3. The recorded start is never before the end of the previous pause. So a host whose clock is
//     behind cannot shorten the pauses of the others.
//  4. A success removes the record. An attempt that is stopped from outside restores the earlier one.
//  5. The record is not needed for exclusion. If it cannot be read or written, the job runs.

const (
	attemptsSuffix = ":interlock-attempts"

	// The record is a time in Unix milliseconds whose last digit is the count.
	startUnit = 10 * time.Millisecond
	countBase = int64(startUnit / time.Millisecond)

	// attemptsTimeout limits each use of the record.
	attemptsTimeout = 5 * time.Second
)

// attempts is the value of the record, or 0 if there is none.
type attempts int64

func newAttempts(start time.Time, count int) attempts {
	return attempts(start.Truncate(startUnit).UnixMilli() + int64(count))
}

func (r attempts) start() time.Time { return time.UnixMilli(int64(r)).Truncate(startUnit) }
func (r attempts) count() int       { return min(int(int64(r)%countBase), maxCount) }

// attemptsName returns the name of the record. It begins like the job's name, so that rights for a
// prefix cover both.
func attemptsName(job string) string {
	if len(job)+len(attemptsSuffix) <= settings.MaxNameLen {
		return job + attemptsSuffix
	}
	sum := sha256.Sum256([]byte(job))
	end := ":" + hex.EncodeToString(sum[:16]) + attemptsSuffix
	return job[:settings.MaxNameLen-len(end)] + end
}

func readAttempts(ctx context.Context, l lock.Locker, job string) (attempts, error) {
	ctx, cancel := context.WithTimeout(ctx, attemptsTimeout)
	defer cancel()
	r, err := read(ctx, l, attemptsName(job))
	if r.last.IsZero() {
		return 0, err
	}
	return attempts(r.last.UnixMilli()), nil
}

func raiseAttempts(ctx context.Context, l lock.Locker, job string, to attempts) error {
	ctx, cancel := context.WithTimeout(ctx, attemptsTimeout)
	defer cancel()
	name := attemptsName(job)
	return private.UseRecord(ctx, l, "write the record of", name, func(ctx context.Context, r driver.Recorder) error {
		return r.RaiseRecord(ctx, name, int64(to))
	})
}

func removeAttempts(ctx context.Context, l lock.Locker, job string) error {
	ctx, cancel := context.WithTimeout(ctx, attemptsTimeout)
	defer cancel()
	return remove(ctx, l, attemptsName(job))
}

// HasAttempts reports whether the job name has a record of attempts that have not succeeded.
func HasAttempts(ctx context.Context, l lock.Locker, name string) bool {
	r, _ := readAttempts(ctx, l, name)
	return r != 0
}

// countOf returns the attempts at this period.
func (a *Attempt) countOf(r attempts) int {
	if r.start().Before(a.Period.Truncate(startUnit)) {
		return 0
	}
	return r.count()
}

// admit counts an attempt that is about to start, or returns a *pausedError.
func (a *Attempt) admit(ctx context.Context) error {
	if a.job.Rerun || a.job.NoPause {
		return nil
	}
	found, err := readAttempts(ctx, a.job.Locker, a.job.Name)
	if err == nil {
		if err := a.checkPause(found); err != nil {
			return err
		}
		err = raiseAttempts(ctx, a.job.Locker, a.job.Name, a.following(found))
	}
	switch {
	case err == nil:
		a.Counted = true
		a.earlier = found
	case ctx.Err() == nil:
		a.warnf(NotCounted, "this attempt at %q is not counted, so other hosts may retry it without a pause: %v", a.job.Name, err)
	}
	return nil
}

// following returns the record for an attempt that starts now, after r.
func (a *Attempt) following(r attempts) attempts {
	start := time.Now()
	count := a.countOf(r)
	if count > 0 {
		if due := r.start().Add(a.pause(count)); due.After(start) {
			start = due
		}
		count -= min(count, int(start.Sub(r.start())/longestPause))
	}
	// The attempt must not count for the next period, unless a host with a faster clock has begun that.
	end, ok := a.periodEnd()
	end = end.Truncate(startUnit)
	if ok && r.start().Before(end) && !start.Before(end) {
		start = end.Add(-startUnit)
	}
	return newAttempts(start, min(count+1, maxCount))
}

// Uncount takes back an attempt that was stopped from outside, so that another host can start at once.
// Call it before the release. It outlasts ctx by shutdownTimeout.
func (a *Attempt) Uncount(ctx context.Context) {
	if !a.Counted || errors.Is(a.Held[0].Err(), lock.ErrLost) {
		return
	}
	ctx, cancel := await.OutliveBy(ctx, shutdownTimeout)
	defer cancel()
	if removeAttempts(ctx, a.job.Locker, a.job.Name) == nil && a.countOf(a.earlier) > 0 {
		_ = raiseAttempts(ctx, a.job.Locker, a.job.Name, a.earlier) // else the count begins again
	}
}
