package once_test

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/feature/private"
	"github.com/interlock-go/lock/internal/stores/memstore"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
	"github.com/interlock-go/lock/locktest"
	"github.com/interlock-go/lock/once"
)

const (
	attemptsRecord = "job:interlock-attempts"
	fifthPause     = 162 * time.Second
)

func fail(context.Context, once.Run) error { return errJob }

// failFiveTimes makes the attempts at today's period that need no pause.
func failFiveTimes(t *testing.T, l lock.Locker, name string) (today time.Time) {
	t.Helper()
	today = time.Now().UTC().Truncate(day)
	for range 5 {
		wantErr(t, once.TryDo(t.Context(), l, name, today, fail, daily), errJob)
	}
	return today
}

// setAttempts writes the record that a host leaves whose clock shows start.
func setAttempts(t *testing.T, l lock.Locker, start time.Time, count int64) {
	expect.OK(t, private.UseRecord(t.Context(), l, "write", attemptsRecord, func(ctx context.Context, r driver.Recorder) error {
		return r.RaiseRecord(ctx, attemptsRecord, start.UnixMilli()+count)
	}))
}

func TestDo_AfterFiveFailures_WaitsForThePauseOrSaysWhyNot(t *testing.T) {
	for name, c := range map[string]struct {
		defaults []lock.SetupOption
		opts     []lock.Option
		timeout  time.Duration
		want     error
	}{
		"no limit":         {opts: []lock.Option{daily}},
		"no schedule":      {want: lock.ErrHeld},
		"long MaxWait":     {opts: []lock.Option{daily, lock.MaxWait(time.Hour)}},
		"short MaxWait":    {opts: []lock.Option{daily, lock.MaxWait(time.Minute)}, want: lock.ErrHeld},
		"Locker's MaxWait": {defaults: []lock.SetupOption{lock.MaxWait(time.Minute)}, opts: []lock.Option{daily}, want: lock.ErrHeld},
		"short ctx":        {timeout: time.Minute, opts: []lock.Option{daily}, want: lock.ErrHeld},
		"StartWithin":      {opts: []lock.Option{once.StartWithin(time.Minute)}, want: once.ErrMissed},
	} {
		t.Run(name, func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) {
				l := locktest.New(t, append(c.defaults, quiet)...)
				today, ctx := failFiveTimes(t, l, "job"), t.Context()
				if c.timeout > 0 {
					var cancel context.CancelFunc
					ctx, cancel = context.WithTimeout(ctx, c.timeout)
					defer cancel()
				}
				wantErr(t, once.Do(ctx, l, "job", today, succeed, c.opts...), c.want)
				took := time.Since(today)
				if c.want != nil && took > 0 || c.want == nil && (took < fifthPause || took > fifthPause+2*time.Second) {
					t.Errorf("Do took %v", took)
				}
			})
		})
	}
}

func TestDo_ManyCallersWaitForAFailingJob_AllReturnWithinAnHour(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		l := locktest.New(t, quiet)
		var returned atomic.Int32
		for range 30 {
			go func() {
				once.Do(t.Context(), l, "job", time.Now().Truncate(day), fail, daily)
				returned.Add(1)
			}()
		}
		time.Sleep(time.Hour)
		if n := returned.Load(); n != 30 {
			t.Errorf("%d of 30 calls have returned", n)
		}
	})
}

func TestTryDo_HourlyRetries_NeverMeetAPause(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		l, today := locktest.New(t), time.Now()
		for range 23 {
			wantErr(t, once.TryDo(t.Context(), l, "job", today, fail, daily), errJob)
			time.Sleep(time.Hour)
		}
		wantErr(t, once.TryDo(t.Context(), l, "job", today, fail, daily), errJob)
		wantErr(t, once.TryDo(t.Context(), l, "job", today, succeed, daily), nil) // after a fix
	})
}

func TestTryDo_EarlyStartDuringAPause_RunsTheNextPeriod(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		l := locktest.New(t, quiet)
		time.Sleep(day - time.Second)
		today := failFiveTimes(t, l, "job")
		wantErr(t, once.TryDo(t.Context(), l, "job", time.Time{}, succeed, daily), nil)
		wantLast(t, l, today.Add(day))
	})
}

func TestDo_TakeoverAfterThePeriodsEnd_DoesNotDelayTheNextPeriod(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		l, today := locktest.New(t), time.Now()
		time.Sleep(day - time.Minute)
		setAttempts(t, l, time.Now().Add(-57*time.Minute), 8)
		h, err := l.Another().TryAcquire(t.Context(), "job")
		expect.OK(t, err)
		time.AfterFunc(2*time.Minute, func() { h.Release(t.Context()) })
		wantErr(t, once.Do(t.Context(), l, "job", today, fail, daily), errJob)
		wantErr(t, once.TryDo(t.Context(), l, "job", today.Add(day), succeed, daily), nil)
	})
}

func TestPause_RedoOrRemove_EndsIt(t *testing.T) {
	for _, name := range []string{"job", strings.Repeat("n", 512)} {
		virtualtime.Test(t, func(t *testing.T) {
			l, ctx := locktest.New(t), t.Context()
			today := failFiveTimes(t, l, name)
			err := once.TryDo(ctx, l, name, today, succeed)
			if !errors.Is(err, lock.ErrHeld) || !strings.Contains(err.Error(), "may not start for 2m42s; to try it now, call once.Redo") {
				t.Errorf("got %v, want ErrHeld with the pause and advice", err)
			}
			failFiveTimes(t, l, name[:len(name)-1]+"x")
			wantErr(t, once.Redo(ctx, l, name, today, fail), errJob)
			wantErr(t, once.Remove(ctx, l, name), nil)
			wantErr(t, once.TryDo(ctx, l, name, today, succeed), nil)
		})
	}
}

func TestLoop_RemoveDuringALongPause_TriesAgainSoon(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		l := locktest.New(t, quiet)
		setAttempts(t, l, time.Now(), 8)
		startLoop(t, l, daily, succeed)
		time.Sleep(time.Minute)
		wantLast(t, l, time.Time{})
		wantErr(t, once.Remove(t.Context(), l, "job"), nil)
		time.Sleep(16 * time.Second)
		wantLast(t, l, time.Now().UTC().Truncate(day))
	})
}

func TestDo_Success_LeavesNoRecordOfAttempts(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		l := locktest.New(t)
		wantErr(t, once.Do(t.Context(), l, "job", time.Now(), succeed), nil)
		if last, err := once.Last(t.Context(), l, attemptsRecord); err != nil || !last.IsZero() {
			t.Errorf("got %v and %v, want no record", last, err)
		}
	})
}

func TestPause_LastAttemptByAClockThatIsAhead_NeitherBlocksNorEndsThePauses(t *testing.T) {
	for _, ahead := range []time.Duration{10 * time.Minute, 100 * 365 * day} {
		virtualtime.Test(t, func(t *testing.T) {
			l := locktest.New(t, quiet)
			setAttempts(t, l, time.Now().Add(ahead), 1)
			var attempts atomic.Int32
			startLoop(t, l, daily, func(context.Context, once.Run) error { attempts.Add(1); return errJob })
			time.Sleep(3 * time.Second)
			if n := attempts.Load(); n != 1 {
				t.Errorf("%v ahead: %d attempts in 3 s, want 1", ahead, n)
			}
			time.Sleep(day - time.Minute)
			if n := attempts.Load(); n < 30 || n > 33 {
				t.Errorf("%v ahead: %d attempts in a day, want about 31", ahead, n)
			}
		})
	}
	virtualtime.Test(t, func(t *testing.T) {
		l := locktest.New(t)
		setAttempts(t, l, time.Now().Add(365*day), 8)
		wantErr(t, once.TryDo(t.Context(), l, "job", time.Now(), succeed), nil)
	})
}

// The host that is ahead must find a whole pause after this host's attempt.
func TestLoop_OwnClockIsBehind_RecordsTheEndOfThePause(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		l, theirs := locktest.New(t, quiet), time.Now().Add(time.Hour)
		setAttempts(t, l, theirs, 1)
		startLoop(t, l, daily, fail)
		time.Sleep(3 * time.Second)
		got, err := once.Last(t.Context(), l, attemptsRecord)
		if want := theirs.Add(2*time.Second + 2*time.Millisecond); err != nil || !got.Equal(want) {
			t.Errorf("got %v and %v, want %v", got, err, want)
		}
	})
}

// exactRights is a store whose login may use only the record "job".
type exactRights struct{ *memstore.Store }

func (s exactRights) RaiseRecord(ctx context.Context, name string, millis int64) error {
	if name != "job" {
		return lock.ErrRefused
	}
	return s.Store.RaiseRecord(ctx, name, millis)
}

func (s exactRights) RemoveRecord(ctx context.Context, name string) error {
	if name != "job" {
		return lock.ErrRefused
	}
	return s.Store.RemoveRecord(ctx, name)
}

func TestLoop_NoRightToCountAttempts_WarnsAndPausesByItself(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		var log journal
		l, err := lock.New(exactRights{memstore.New()}, log.logger())
		expect.OK(t, err)
		t.Cleanup(func() { l.Close() })
		today, attempts := time.Now().UTC(), 0
		startLoop(t, l, daily, func(context.Context, once.Run) error {
			if attempts++; attempts < 10 {
				return errJob
			}
			return nil
		})
		time.Sleep(4 * time.Minute)
		wantLast(t, l, time.Time{})
		time.Sleep(5 * time.Minute)
		wantLast(t, l, today)
		log.wantCount(t, "event=not-counted", 10)
		wantErr(t, once.Remove(t.Context(), l, "job"), nil)
	})
}
