package once_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
	"github.com/interlock-go/lock/locktest"
	"github.com/interlock-go/lock/once"
)

const nightly = "CRON_TZ=Europe/Berlin 30 2 * * *"

func timeOf(t *testing.T, text string) time.Time {
	t.Helper()
	at, err := time.Parse("2006-01-02 15:04", text)
	expect.OK(t, err)
	return at
}

func TestLoop_CronWhenClocksChange_RunsOnceEachNight(t *testing.T) {
	for from, want := range map[string]string{
		"2027-03-27 12:00": "03-27 01:30,03-28 01:00,03-29 00:30,",
		"2027-10-30 12:00": "10-30 00:30,10-31 00:30,11-01 01:30,",
	} {
		virtualtime.Test(t, func(t *testing.T) {
			time.Sleep(time.Until(timeOf(t, from)))
			l, runs := locktest.New(t), new(journal)
			for range 3 {
				startLoop(t, l.Another(), once.Cron(nightly), func(_ context.Context, r once.Run) error {
					_, err := fmt.Fprint(runs, r.Scheduled.Format("01-02 15:04,"))
					return err
				})
			}
			time.Sleep(2 * day)
			if runs.String() != want {
				t.Errorf("ran at %s, want %s", runs, want)
			}
		})
	}
}

// A scheduler's own trigger fires at both readings of 02:10.
func TestDo_CronWithTimeInsideAPeriod_RunsThatPeriodOnce(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		first := timeOf(t, "2027-10-31 00:10")
		time.Sleep(time.Until(first))
		log, runs := new(journal), []time.Time(nil)
		l, schedule := locktest.New(t, log.logger()), once.Cron("CRON_TZ=Europe/Berlin 10 2 * * *")
		job := func(_ context.Context, r once.Run) error { runs = append(runs, r.Scheduled); return nil }
		for range 2 {
			wantErr(t, once.Do(t.Context(), l, "job", time.Now(), job, schedule), nil)
			time.Sleep(time.Hour)
		}
		if len(runs) != 1 || !runs[0].Equal(first) {
			t.Errorf("ran %v, want only %v", runs, first)
		}
		log.wantCount(t, "WARN", 0)

		time.Sleep(day + 123456789)
		for _, at := range []time.Time{time.Now(), time.Unix(-1, 0), time.Unix(1, 0), time.Unix(1<<40, 0)} {
			wantErr(t, once.Do(t.Context(), l, "job", at, mustNotRun(t), schedule), lock.ErrInvalid)
		}
	})
}

func TestCron_BadExpression_FailsEveryCall(t *testing.T) {
	ctx, l, hour := expect.Context(t), locktest.New(t), time.Now().Truncate(time.Hour)
	for expression, says := range map[string]string{
		"": "expected a duration", "0s": "positive", "0 30 2 * * *": "leave out seconds", "@every 1h": "duration alone", "TZ=UTC": "5 fields",
		"TZ=Berlin @daily": "unknown time zone", "TZ=UTC 0 0 30 2 *": "matches no date", "TZ=UTC 0 3 */2 * 1": "'CRON_TZ=UTC 0 3 1-31/2 * 1'",
	} {
		schedule := once.Cron(expression)
		_, err := once.Next(schedule, hour)
		for _, err := range []error{
			err, once.Loop(ctx, l, "job", schedule, mustNotRun(t)), once.Do(ctx, l, "job", hour, mustNotRun(t), schedule),
			once.TryDo(ctx, l, "job", time.Time{}, mustNotRun(t), schedule), once.Redo(ctx, l, "job", hour, mustNotRun(t), schedule),
		} {
			if wantErr(t, err, lock.ErrInvalid); !strings.Contains(fmt.Sprint(err), says) {
				t.Errorf("%q: got %v, want an error with %q", expression, err, says)
			}
		}
	}
}

func TestNext_EachKindOfSchedule(t *testing.T) {
	at, want := timeOf(t, "2027-01-01 00:10"), timeOf(t, "2027-01-01 01:30")
	for _, schedule := range []once.ScheduleOption{
		once.Every(90 * time.Minute), once.Cron("90m"), once.Cron(nightly), once.Schedule(func(time.Time) time.Time { return want.In(tokyo) }),
	} {
		if got, err := once.Next(schedule, at); !got.Equal(want) || got.Location() != time.UTC || err != nil {
			t.Errorf("got %v and %v, want %v", got, err, want)
		}
	}
	for _, other := range []once.ScheduleOption{nil, once.Every(0)} {
		_, err := once.Next(other, at)
		wantErr(t, err, lock.ErrInvalid)
	}
}

// oddZones change their clocks by half an hour, two hours or a day, at midnight, or for Ramadan.
var oddZones = []string{
	"Europe/Berlin", "Europe/Dublin", "America/New_York", "America/Santiago", "America/Havana", "America/Sao_Paulo", "America/St_Johns", "America/Nuuk",
	"America/Caracas", "Australia/Lord_Howe", "Pacific/Apia", "Pacific/Fakaofo", "Pacific/Chatham", "Africa/Casablanca", "Africa/Cairo", "Asia/Gaza",
	"Asia/Tehran", "Asia/Pyongyang", "Antarctica/Troll", "Antarctica/Casey",
}

// wallClock returns what the clock of zone reads at t, as a time in UTC.
func wallClock(t time.Time, zone *time.Location) time.Time {
	_, offset := t.In(zone).Zone()
	return t.UTC().Add(time.Duration(offset) * time.Second)
}

// changeDays returns days of 2000 to 2044 on which the clock of zone changes, the largest change first.
func changeDays(random *rand.Rand, zone *time.Location) (days []time.Time) {
	size := func(t time.Time) time.Duration {
		return (wallClock(t.Add(day), zone).Sub(wallClock(t, zone)) - day).Abs()
	}
	for t := time.Date(2000, time.January, 1, 0, 0, 0, 0, time.UTC); t.Year() < 2045; t = t.Add(day) {
		if size(t) != 0 {
			days = append(days, t)
		}
	}
	random.Shuffle(len(days), func(i, j int) { days[i], days[j] = days[j], days[i] })
	slices.SortStableFunc(days, func(a, b time.Time) int { return int((size(b) - size(a)) / time.Minute) })
	return days[:min(len(days), 5)]
}

// crontabLine is an expression together with its meaning, which needs no parser.
type crontabLine struct {
	text           string
	minutes, hours []int
	weekday        time.Weekday // that is left out
	followsClock   bool
}

func randomLine(random *rand.Rand) crontabLine {
	line := crontabLine{weekday: time.Weekday(random.IntN(7))}
	field := func(count int, likely ...int) (values []int) {
		if step := 1 + random.IntN(count/2); random.IntN(5) == 0 {
			for n := 0; n < count; n += step {
				values = append(values, n)
			}
			line.text += fmt.Sprintf("*/%d ", step)
			line.followsClock = true
			return values
		}
		values = []int{likely[random.IntN(len(likely))], likely[random.IntN(len(likely))], random.IntN(count)}
		line.text += fmt.Sprintf("%d,%d,%d ", values[0], values[1], values[2])
		return values
	}
	line.minutes = field(60, 0, 15, 30, 45, 59)
	line.hours = field(24, 23, 0, 1, 2, 3)
	line.text += fmt.Sprintf("* * %d-%d", (line.weekday+1)%7, (line.weekday+6)%7)
	return line
}

// starts reads the clock each minute. A job with fixed times starts for the readings that the clock
// has reached or jumped over for the first time, and any other job for the present reading.
func (c crontabLine) starts(zone *time.Location, from, to time.Time) (starts []time.Time) {
	reached := wallClock(from, zone)
	for t := from.Add(time.Minute); !t.After(to); t = t.Add(time.Minute) {
		now, due := wallClock(t, zone), false
		if c.followsClock {
			reached = now.Add(-time.Minute)
		}
		for reached.Before(now) {
			reached = reached.Add(time.Minute)
			due = due || slices.Contains(c.minutes, reached.Minute()) && slices.Contains(c.hours, reached.Hour()) && reached.Weekday() != c.weekday
		}
		if due {
			starts = append(starts, t)
		}
	}
	return starts
}

func TestCron_GeneratedDaysAndZones_AgreesWithADaemon(t *testing.T) {
	t.Parallel()
	random := rand.New(rand.NewPCG(1, 2))
	for _, name := range oddZones {
		zone, err := time.LoadLocation(name)
		expect.OK(t, err)
		for _, change := range slices.Repeat(changeDays(random, zone), 4) {
			line, from, to := randomLine(random), change.Add(-day), change.Add(2*day)
			schedule := once.Cron("CRON_TZ=" + name + " " + line.text)
			previous := from
			for _, want := range line.starts(zone, from, to) {
				between := previous.Add(time.Duration(random.Int64N(int64(want.Sub(previous)))))
				for _, at := range []time.Time{previous, between, want.Add(-1)} {
					if got, err := once.Next(schedule, at); !got.Equal(want) {
						t.Fatalf("%q in %s: after %v comes %v, %v, but a daemon starts the job at %v", line.text, name, at, got, err, want)
					}
				}
				previous = want
			}
			if got, err := once.Next(schedule, previous); !got.After(to) {
				t.Fatalf("%q in %s: after %v comes %v, %v, but a daemon starts no job until %v", line.text, name, previous, got, err, to)
			}
		}
	}
}
