package jobrun

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
	"github.com/interlock-go/lock/locktest"
)

// hourly returns a start of a job that has ten minutes to begin. Virtual time starts on the hour.
func hourly(l lock.Locker) Job {
	return Job{Locker: l, Name: "job", Schedule: Every(time.Hour), Started: time.Now(), StartWithin: 10 * time.Minute}
}

// A late start takes only the job's own lock. If the clock is then set back, it is no longer late.
func TestDecideLocked_FurtherLockIsMissing_PeriodDoesNotStart(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		a := Attempt{job: hourly(locktest.New(t)), Period: time.Now()}
		a.job.Locks = []string{"db"}
		own, err := a.take(t.Context(), []string{"job"})
		expect.OK(t, err)
		defer own.Release(t.Context())
		if err := a.decideLocked(t.Context(), own); !errors.Is(err, ErrMissed) || a.Held != nil {
			t.Errorf("got %v and %d locks, want ErrMissed and none", err, len(a.Held))
		}
	})
}

func TestBegin_EarlyStartAfterMiss_RunsNextPeriod(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		next := time.Now().Add(time.Hour)
		time.Sleep(time.Hour - time.Second)
		var events []Event
		j := hourly(locktest.New(t))
		j.Warn = func(e Event, _ string) { events = append(events, e) }
		a, err := j.Begin(t.Context())
		expect.OK(t, err)
		defer a.Held.Release(t.Context())
		if a.Held == nil || !a.Period.Equal(next) || time.Now().Before(next) || !slices.Equal(events, []Event{MissedPeriod}) {
			t.Errorf("%v began at %v with %d locks and the warnings %q", a.Period, time.Now(), len(a.Held), events)
		}
	})
}

func TestBegin_HeldPastDeadline_SaysWhetherMissed(t *testing.T) {
	for name, c := range map[string]struct {
		since           time.Duration // from the period's beginning
		blocked, missed bool
	}{
		"earlier run":          {-30 * time.Minute, true, true},
		"perhaps a slow clock": {-time.Second, true, false},
		"run of this period":   {time.Second, false, false},
		"perhaps a rerun":      {15 * time.Minute, true, false},
	} {
		t.Run(name, func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) {
				l := locktest.New(t)
				time.Sleep(time.Hour + c.since)
				h, err := l.Another().TryAcquire(t.Context(), "job")
				expect.OK(t, err)
				defer h.Release(t.Context())
				time.Sleep(20*time.Minute - c.since)
				for _, wait := range []bool{false, true} {
					j := hourly(l)
					j.Wait = wait
					ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
					_, err = j.Begin(ctx)
					cancel()
					if !errors.Is(err, lock.ErrHeld) || errors.Is(err, ErrBlocked) != c.blocked || errors.Is(err, ErrMissed) != c.missed {
						t.Errorf("with Wait %v: got %v, want ErrHeld and %+v", wait, err, c)
					}
				}
			})
		})
	}
}
