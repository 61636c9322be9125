package main

import (
	"errors"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/cmd/interlock/internal/report"
	"github.com/interlock-go/lock/cmd/interlock/internal/supervise"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
	"github.com/interlock-go/lock/locktest"
)

// requestTime is how long the store takes to answer.
const requestTime = 100 * time.Millisecond

type ticketUse func(t *testing.T, o *ticketOptions, r *report.Reporter, l lock.Locker, ticket string)

// duringOutages is duringOutage for each of the requests of use.
func duringOutages(t *testing.T, wait time.Duration, use ticketUse) {
	t.Helper()
	for begin := requestTime / 2; begin < 6*requestTime; begin += requestTime {
		t.Run(begin.String(), func(t *testing.T) { duringOutage(t, begin, time.Hour, wait, use) })
	}
}

// duringOutage calls use with a ticket of the lock "deploy". After begin, the store is away for 45 s.
func duringOutage(t *testing.T, begin, lasts, wait time.Duration, use ticketUse) {
	t.Helper()
	virtualtime.Test(t, func(t *testing.T) {
		l := locktest.New(t)
		h, err := l.TryAcquire(expect.Context(t), "deploy", lock.Detachable())
		if err != nil {
			t.Fatal(err)
		}
		ticket, err := h.Detach(expect.Context(t), lasts)
		if err != nil {
			t.Fatal(err)
		}
		l.Delay(requestTime)
		time.AfterFunc(begin, func() { l.Away(true) })
		time.AfterFunc(begin+45*time.Second, func() { l.Away(false) })
		r := report.New(report.Options{Quiet: true})
		r.Warnings = io.Discard
		use(t, &ticketOptions{lockOptions: lockOptions{deadline: time.Now().Add(wait)}}, r, l, ticket)
	})
}

// leftAfterOutage returns for how long the lock "deploy" is held a minute from now.
func leftAfterOutage(t *testing.T, l lock.Locker) time.Duration {
	t.Helper()
	time.Sleep(time.Minute)
	all, err := lock.Inspect(expect.Context(t), l, "deploy")
	if err != nil {
		t.Fatal(err)
	}
	if len(all) == 0 {
		return 0
	}
	return all[0].Left
}

func TestReleaseTicket_OutageWithinWait_FreesTheLock(t *testing.T) {
	duringOutages(t, time.Minute, func(t *testing.T, o *ticketOptions, r *report.Reporter, l lock.Locker, ticket string) {
		err := o.releaseTicket(expect.Context(t), r, l, ticket)
		if left := leftAfterOutage(t, l); err != nil || left > 0 {
			t.Errorf("release: %v, and %v is left", err, left)
		}
	})
}

func TestReleaseTicket_OutageLongerThanWait_IsUnavailable(t *testing.T) {
	duringOutages(t, 40*time.Second, func(t *testing.T, o *ticketOptions, r *report.Reporter, l lock.Locker, ticket string) {
		err := o.releaseTicket(expect.Context(t), r, l, ticket)
		if left := leftAfterOutage(t, l); isStale(err) || left > 0 && !errors.Is(err, lock.ErrUnavailable) {
			t.Errorf("release: %v, and %v is left", err, left)
		}
	})
}

func TestReleaseTicket_OutageInWhichTheLockEnds_Succeeds(t *testing.T) {
	const resumed = 5 * requestTime / 2
	duringOutage(t, resumed, 40*time.Second, time.Minute, func(t *testing.T, o *ticketOptions, r *report.Reporter, l lock.Locker, ticket string) {
		if err := o.releaseTicket(expect.Context(t), r, l, ticket); err != nil {
			t.Errorf("release: %v", err)
		}
		if err := o.releaseTicket(expect.Context(t), r, l, ticket); !isStale(err) {
			t.Errorf("the second release: %v, want a stale ticket", err)
		}
	})
}

func TestExtendTicket_OutageWithinWait_Extends(t *testing.T) {
	duringOutages(t, time.Minute, func(t *testing.T, o *ticketOptions, r *report.Reporter, l lock.Locker, ticket string) {
		if err := o.lasts.Set("2h"); err != nil {
			t.Fatal(err)
		}
		err := o.extendTicket(expect.Context(t), r, l, ticket)
		if left := leftAfterOutage(t, l); err != nil || left < time.Hour {
			t.Errorf("extend: %v, and %v is left", err, left)
		}
	})
}

func TestTicketAdvice_EachLoss_SaysWhetherTheTicketIsValid(t *testing.T) {
	for _, c := range []struct {
		err  error
		end  supervise.Ending
		want string
	}{
		{want: "repeat the step"}, // the store came back after SIGTERM
		{err: lock.ErrUnavailable, want: "repeat the step"},
		{err: &lock.LostError{Cause: lock.CauseExpired}, want: "repeat the step"},
		{end: supervise.Ending{TimedOut: true}, want: "still valid"},
		{err: &lock.LostError{Cause: lock.CauseTaken}, want: "probably stale"},
		{err: &lock.LostError{Cause: lock.CauseTaken, Err: driver.ErrRevoked}, end: supervise.Ending{TimedOut: true}, want: "is stale"},
	} {
		if got := (&runOptions{ticket: "t"}).ticketAdvice(c.err, c.end); !strings.Contains(got, c.want) {
			t.Errorf("%v: %q, want %q", c.err, got, c.want)
		}
		if got := new(runOptions).ticketAdvice(c.err, c.end); got != "" {
			t.Errorf("%v without a ticket: %q", c.err, got)
		}
	}
}
