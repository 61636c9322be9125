package once_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/stores/memstore"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
	"github.com/interlock-go/lock/locktest"
	"github.com/interlock-go/lock/once"
)

const (
	day  = 24 * time.Hour
	week = 7 * day
)

var tokyo = time.FixedZone("Tokyo", 9*3600)

func TestDo_ReadingOfTheClock_IsRefused(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		time.Sleep(10*time.Hour + 7*time.Minute + 3123456789)
		l, now := locktest.New(t), time.Now()
		for _, at := range []time.Time{
			now, now.UTC(), now.In(now.Location()), now.In(tokyo), now.Round(0), now.Truncate(time.Millisecond), now.Add(-time.Second).UTC(),
			now.Add(-time.Hour), now.UTC().Add(time.Hour), now.UTC().AddDate(0, 0, -1),
		} {
			wantErr(t, once.Do(t.Context(), l, "job", at, mustNotRun(t)), lock.ErrInvalid)
			wantErr(t, once.Redo(t.Context(), l, "job", at, mustNotRun(t), once.Every(time.Hour)), lock.ErrInvalid)
		}
		for _, at := range []time.Time{now.Truncate(time.Second), now.Truncate(time.Minute)} {
			wantErr(t, once.TryDo(t.Context(), l, "job", at, mustNotRun(t), once.Every(time.Hour)), lock.ErrInvalid)
		}
	})
}

// Virtual time has no monotonic readings.
func TestDo_RealClockWithAnyOffset_IsRefused(t *testing.T) {
	at := time.Now()
	at = at.Add(-7*time.Hour - 13*time.Second - time.Duration(at.Nanosecond()) + time.Millisecond)
	wantErr(t, once.Do(expect.Context(t), locktest.New(t), "job", at, mustNotRun(t)), lock.ErrInvalid)
}

func TestDo_OddTimeThatHostsAgreeOn_RunsOnce(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		time.Sleep(15*time.Hour + 300*time.Millisecond + 77)
		l, now := locktest.New(t), time.Now()
		for name, c := range map[string]struct {
			at   time.Time
			opts []lock.Option
		}{
			"local midnight":     {time.Date(2000, time.January, 2, 0, 0, 0, 0, tokyo), []lock.Option{once.Every(day)}},
			"from a database":    {time.Date(1999, time.May, 3, 4, 5, 0, 299_999_000, time.UTC), []lock.Option{once.Every(day)}},
			"from a file system": {time.Date(1999, time.May, 3, 4, 5, 6, 123_456_789, time.UTC), nil},
			"whole second":       {now.Truncate(time.Second), nil},
			"short period":       {now.Truncate(time.Second / 4), []lock.Option{once.Every(time.Second / 4)}},
		} {
			runs := 0
			for range 2 {
				wantErr(t, once.Do(t.Context(), l, name, c.at, func(context.Context, once.Run) error { runs++; return nil }, c.opts...), nil)
			}
			if runs != 1 {
				t.Errorf("%s: %d runs, want 1", name, runs)
			}
		}
	})
}

func TestDo_RecordKeepsThePeriodFromRunning_Fails(t *testing.T) {
	for name, c := range map[string]struct {
		record time.Duration // from the beginning of the daily period
		says   string
	}{
		"later, of an hourly job":   {9 * time.Hour, "give each its own"},
		"earlier, of an hourly job": {-30 * time.Minute, "give each its own"},
		"in the future":             {2 * day, "once.Remove"},
	} {
		t.Run(name, func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) {
				l, midnight := locktest.New(t), time.Now()
				time.Sleep(10 * time.Hour)
				wantErr(t, once.Do(t.Context(), l, "job", midnight.Add(c.record), succeed), nil)
				for _, at := range []time.Time{{}, midnight} {
					err := once.Do(t.Context(), l, "job", at, mustNotRun(t), once.Every(day))
					if !errors.Is(err, once.ErrMissed) || !strings.Contains(err.Error(), c.says) {
						t.Errorf("got %v, want ErrMissed that says %q", err, c.says)
					}
				}
				wantErr(t, once.Redo(t.Context(), l, "job", midnight, succeed, once.Every(day)), nil)
			})
		})
	}
}

// timetable has a scheduled time every length, at offset from the times of once.Every.
type timetable struct{ length, offset time.Duration }

func (s timetable) latest(t time.Time) time.Time {
	return t.Add(-s.offset).Truncate(s.length).Add(s.offset)
}
func (s timetable) next(t time.Time) time.Time { return s.latest(t).Add(s.length) }

// editResult counts what has happened after edits of a schedule.
type editResult struct {
	repeats     int // runs within half of the shorter period after the last run of the old schedule
	silentSkips int // periods that came due later than that, did not run, and whose start returned nil
	loudSkips   int // the same with an error
	stuck       int // jobs whose third period did not run
}

// playEdit lets the job succeed on the schedule from, and edits it after wait. The job then starts
// at once, as with hourly retries, and at the beginning of three periods.
func (r *editResult) playEdit(t *testing.T, from, to timetable, wait time.Duration) {
	l, err := lock.New(memstore.New(), lock.Logger(slog.New(slog.DiscardHandler)))
	expect.OK(t, err)
	defer l.Close()
	time.Sleep(time.Until(from.next(time.Now())))
	last := time.Now()
	expect.OK(t, once.Do(t.Context(), l, "job", time.Time{}, succeed, once.Schedule(from.next)))
	time.Sleep(wait)
	for start := range 4 {
		ran := false
		err := once.Do(t.Context(), l, "job", time.Time{}, func(context.Context, once.Run) error { ran = true; return nil }, once.Schedule(to.next))
		isNew := to.latest(time.Now()).Sub(last) > min(from.length, to.length)/2
		switch {
		case ran && !isNew:
			r.repeats++
		case ran, !isNew:
		case start == 3:
			r.stuck++
		case err == nil:
			r.silentSkips++
		default:
			r.loudSkips++
		}
		time.Sleep(time.Until(to.next(time.Now())))
	}
}

func TestSchedule_GeneratedEdits_NoRepeatAndNoSilentSkip(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	within := func(d time.Duration) time.Duration {
		return time.Duration(random.Int64N(int64(d))).Truncate(5 * time.Minute)
	}
	for _, lengths := range [][2]time.Duration{{week, week}, {day, day}, {time.Hour, time.Hour}, {day, time.Hour}, {time.Hour, day}, {day, week}, {week, day}} {
		t.Run(fmt.Sprint(lengths), func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) {
				var r editResult
				for range 100 {
					from, to := timetable{lengths[0], within(lengths[0])}, timetable{lengths[1], within(lengths[1])}
					r.playEdit(t, from, to, within(from.length))
				}
				t.Logf("%+v", r)
				// A record looks the same after a move to a longer period as after a move by some hours.
				mayFail := lengths[1] > lengths[0]
				if r.repeats+r.silentSkips+r.stuck > 0 || r.loudSkips > 0 && !mayFail {
					t.Errorf("after 100 edits: %+v", r)
				}
			})
		})
	}
}

func TestSchedule_WeeklyJobMovesByAnHour_RunsNextWeekOnly(t *testing.T) {
	for _, shift := range []time.Duration{time.Hour, -time.Hour} {
		virtualtime.Test(t, func(t *testing.T) {
			l := locktest.New(t)
			from := timetable{week, 5*day + 2*time.Hour}
			to := timetable{week, from.offset + shift}
			time.Sleep(time.Until(from.next(time.Now())))
			wantErr(t, once.Do(t.Context(), l, "job", time.Time{}, succeed, once.Schedule(from.next)), nil)
			time.Sleep(3 * day)
			due := to.next(time.Now())
			for ; time.Now().Before(due); time.Sleep(time.Hour) {
				wantErr(t, once.Do(t.Context(), l, "job", time.Time{}, mustNotRun(t), once.Schedule(to.next)), nil)
			}
			wantErr(t, once.Do(t.Context(), l, "job", time.Time{}, succeed, once.Schedule(to.next)), nil)
			wantLast(t, l, due.UTC())
		})
	}
}
