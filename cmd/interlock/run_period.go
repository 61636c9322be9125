package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/engine/optional"
	"github.com/interlock-go/lock/once"
)

// maxAhead is how far --scheduled may lie in the future, since a scheduler's clock may be ahead.
const maxAhead = time.Minute

// periodSource takes the lock through package once. Its function has a goroutine of its own, and
// lasts from take to giveBack: if COMMAND's processes cannot be killed, it must never return.
type periodSource struct {
	*runOptions

	current time.Time  // the period to run
	run     once.Run   // set by take
	outcome chan error // what the function returns
	result  chan error // what package once returns
}

func newPeriodSource(o *runOptions) (lockSource, error) {
	s := &periodSource{runOptions: o, current: o.period.at(o.scheduled), outcome: make(chan error), result: make(chan error)}
	limit := time.Now().Add(maxAhead)
	if s.current.After(limit) || !o.scheduled.noOffset && o.scheduled.t.After(limit) {
		return nil, errors.New("--scheduled is in the future: its success would block every period until then")
	}
	return s, nil
}

func (s *periodSource) take(ctx context.Context, r *reporter, l lock.Locker) (grant, error) {
	h, err := s.acquire(ctx, r, l, s.name, func(ctx context.Context, wait bool, opts ...lock.Option) (*lock.Handle, error) {
		return s.start(ctx, l, wait, opts)
	})
	if errors.Is(err, errSkipped) {
		last, _ := once.Last(ctx, l, s.name) // only for the message
		s.reportSkip(r, last)
	}
	if err != nil {
		return grant{}, err
	}
	s.warnOfFuture(r, s.run.Previous)
	return grant{handle: h, env: []string{"LOCK_PERIOD=" + periodText(s.run.Scheduled), "LOCK_PREVIOUS=" + periodText(s.run.Previous)}}, nil
}

// start calls package once, and returns when that has called its function, or has returned.
func (s *periodSource) start(ctx context.Context, l lock.Locker, wait bool, opts []lock.Option) (*lock.Handle, error) {
	do := once.TryDo
	switch {
	case s.rerun && wait:
		do = once.Redo
	case s.rerun:
		do, l = once.Redo, tryLocker{l}
	case wait:
		do = once.Do
	}
	life, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer context.AfterFunc(ctx, cancel)() // ctx governs only the wait
	granted := make(chan *lock.Handle)
	go func() {
		defer cancel()
		s.result <- do(life, l, s.name, s.current, func(ctx context.Context, run once.Run) error {
			h, _ := lock.FromContext(ctx)
			s.run = run
			granted <- h
			return <-s.outcome
		}, opts...)
	}()
	select {
	case h := <-granted:
		return h, nil
	case err := <-s.result:
		return nil, cmp.Or(err, errSkipped)
	}
}

func (s *periodSource) giveBack(_ *reporter, h *lock.Handle, succeeded bool) (keptLock, error) {
	var outcome error
	if !succeeded {
		outcome = errors.New("the command failed")
	}
	s.outcome <- outcome
	if err := <-s.result; errors.Is(err, once.ErrNotRecorded) {
		return keptLock{}, err
	}
	return keptLock{}, release(h) // package once has released it, but does not tell if that failed
}

func (s *periodSource) reportSkip(r *reporter, last time.Time) {
	text := fmt.Sprintf("skipped: the period %s of %q has succeeded", periodText(s.current), s.name)
	if last.After(s.current) {
		text = fmt.Sprintf("skipped the period %s of %q: the later period %s has succeeded", periodText(s.current), s.name, periodText(last))
	}
	r.skipped("done", text)
	s.warnOfFuture(r, last)
}

// warnOfFuture reports a record that blocks periods to come. A record of the next period is no
// fault: another host's clock may be a little ahead.
func (s *periodSource) warnOfFuture(r *reporter, last time.Time) {
	if last.After(s.period.next(time.Now())) {
		r.warn("future-record", fmt.Sprintf("warning: the last success of %[1]q is in the future, so no period runs until after %[2]s; "+
			"check the hosts' clocks, then remove the record with: interlock forget %[1]q", s.name, periodText(last)))
	}
}

// periodText returns t in RFC 3339, or "" if it is zero.
func periodText(t time.Time) string {
	if t.IsZero() {
		return ""
	}
	return t.UTC().Format(time.RFC3339Nano)
}

// tryLocker never waits for a job that has the lock.
type tryLocker struct{ lock.Locker }

func (l tryLocker) Unwrap() lock.Locker { return l.Locker }

func (l tryLocker) Acquire(ctx context.Context, name string, opts ...lock.Option) (h *lock.Handle, err error) {
	err = optional.TryPastCopy(ctx, l, func() (err error) {
		h, err = l.TryAcquire(ctx, name, opts...)
		return err
	})
	return h, err
}
