package period

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"
)

func utcTime(t *testing.T, text string) time.Time {
	t.Helper()
	at, err := time.Parse("2006-01-02 15:04", text)
	if err != nil {
		t.Fatal(err)
	}
	return at
}

// periodOf parses a period on a host in UTC.
func periodOf(t *testing.T, text string) *Period {
	t.Helper()
	p, err := Parse(text, utcTime(t, "2026-01-01 00:00"))
	if err != nil {
		t.Fatalf("%q: %v", text, err)
	}
	return &p
}

func TestPeriod_Schedules(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ name, period, times string }{ // successive times, in UTC
		{"day", "24h", "2026-03-28 00:00,2026-03-29 00:00"},
		{"days and hours", "1d12h", "2026-03-28 12:00,2026-03-30 00:00"},
		{"week from Monday", "7d", "2026-03-23 00:00,2026-03-30 00:00"},
		{"minutes", "90m", "2026-03-28 22:30,2026-03-29 00:00,2026-03-29 01:30"},
		{"Sunday as 7", "0 4 * * 7", "2026-03-22 04:00,2026-03-29 04:00"},
		{"range up to 7", "0 4 * * 6-7", "2026-03-22 04:00,2026-03-28 04:00,2026-03-29 04:00"},
		{"names and tabs", " 0\t4 * Mar,DEC  mon ", "2026-03-30 04:00,2026-12-07 04:00"},
		{"day or weekday", "0 0 13 * 5", "2026-04-10 00:00,2026-04-13 00:00,2026-04-17 00:00"},
		{"stepped day and weekday", "0 0 */2 * 5&", "2026-04-03 00:00,2026-04-17 00:00"},
		{"long step", "*/60 * * * *", "2026-04-03 00:00,2026-04-03 01:00"},
		{"leap day", "0 0 29 2 *", "2092-02-29 00:00,2096-02-29 00:00,2104-02-29 00:00"},
		{"end of a leap year", "TZ=Europe/Berlin @daily", "2040-12-29 23:00,2040-12-30 23:00,2040-12-31 23:00,2041-01-01 23:00"},
		{"weekly", "CRON_TZ='Asia/Kolkata' @weekly", "2026-03-21 18:30,2026-03-28 18:30"},

		{"spring", "CRON_TZ=Europe/Berlin 30 2 * * *", "2026-03-28 01:30,2026-03-29 01:00,2026-03-30 00:30"},
		{"autumn", "CRON_TZ=Europe/Berlin 30 2 * * *", "2026-10-24 00:30,2026-10-25 00:30,2026-10-26 01:30"},
		{"spring in the west", "TZ=America/New_York 30 2 * * *", "2026-03-07 07:30,2026-03-08 07:00,2026-03-09 06:30"},
		{"autumn in the west", "TZ=America/New_York 30 1 * * *", "2026-11-01 05:30,2026-11-02 06:30"},
		{"several skipped times", "TZ=Europe/Berlin 0,30 2,3 * * *", "2026-03-28 02:30,2026-03-29 01:00,2026-03-29 01:30"},
		{"hourly in spring", "TZ=Europe/Berlin 30 * * * *", "2026-03-29 00:30,2026-03-29 01:30"},
		{"hourly in autumn", "TZ=Europe/Berlin @hourly", "2026-10-25 00:00,2026-10-25 01:00,2026-10-25 02:00"},
		{"steps in autumn", "TZ=Europe/Berlin */5 * * * *", "2026-10-25 00:55,2026-10-25 01:00,2026-10-25 01:05"},
		{"half an hour skipped", "TZ=Australia/Lord_Howe 15 2 * * *", "2026-10-02 15:45,2026-10-03 15:30,2026-10-04 15:15"},
		{"half an hour repeated", "TZ=Australia/Lord_Howe 45 1 * * *", "2026-04-04 14:45,2026-04-05 15:15"},
		{"midnight skipped", "TZ=America/Santiago @daily", "2023-09-02 04:00,2023-09-03 04:00,2023-09-04 03:00"},
		{"midnight repeated", "TZ=America/Havana @daily", "2023-11-05 04:00,2023-11-06 05:00"},
		{"back into yesterday", "TZ=America/Santiago 30 23 * * *", "2023-04-02 02:30,2023-04-03 03:30"},
	} {
		p, times := periodOf(t, c.period), strings.Split(c.times, ",")
		for i := range len(times) - 1 {
			from, to := utcTime(t, times[i]), utcTime(t, times[i+1])
			for _, at := range []time.Time{from, from.Add(1), from.Add(min(time.Hour, to.Sub(from)/2)), to.Add(-1)} {
				if latest, next := p.Latest(at), p.Next(at); !latest.Equal(from) || !next.Equal(to) {
					t.Errorf("%s: %v lies between %v and %v, want %v and %v", c.name, at, latest, next, from, to)
				}
			}
		}
	}
}

func TestPeriod_Mistakes(t *testing.T) {
	t.Parallel()
	for says, texts := range map[string][]string{
		"expected a duration": {"", " ", "1 month", "30", "-1h", "-1d", "1d-1h", "99999999d", "65535d2000000h"},
		"positive whole":      {"0", "0d", "1500us"},
		"5 fields":            {"*", "0 3 * *", "0 0 3 * * *", "TZ=UTC", "TZ=UTC 24h"},
		"unknown time zone":   {"TZ=Europe/Atlantis @daily", "TZ= @daily", "TZ=Local @daily", "TZ=../x @daily"},
		"only CRON_TZ":        {"ZONE=UTC @daily"},
		"matches no date":     {"0 0 30 2 *", "TZ=Europe/Berlin 0 0 31 4,6 *", ", * * * *", "TZ=Europe/Berlin * 2 25-31 3 */7&"},
		"duration alone":      {"@every 1h", "@every"},
		"has no periods":      {"@reboot", "@manual"},
		"expected 0 to":       {"60 * * * *", "0 0 * * 8", "0 0 1 * 1&&", "0 0 1 * 1&,2"},
		"@nightly":            {"@nightly"},
	} {
		for _, text := range texts {
			var p Period
			if err := p.Set(text); err == nil || !strings.Contains(err.Error(), says) || p.IsSet() {
				t.Errorf("%q: got %v, want an error with %q", text, err, says)
			}
		}
	}
}

func TestPeriod_HostNotInUTC(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		host, period string
		accepted     bool
	}{
		{"Etc/UTC", "30 2 * * *", true},
		{"Europe/Berlin", "30 2 * * *", false},
		{"Europe/London", "@daily", false}, // UTC only in winter
		{"Europe/Berlin", "*/5 * * * 1-5", false},
		{"Europe/Berlin", "0 0-23 * * *", false}, // once in the repeated hour
		{"Europe/Berlin", "CRON_TZ=UTC 30 2 * * *", true},
		{"Europe/Berlin", "24h", true},
		{"America/New_York", "17 * * * *", true},
		{"Asia/Kolkata", "@hourly", false},
		{"Asia/Kathmandu", "*/5 * * * *", true},
	} {
		zone, err := time.LoadLocation(c.host)
		if err != nil {
			t.Fatal(err)
		}
		_, err = Parse(c.period, utcTime(t, "2026-01-01 00:00").In(zone))
		if (err == nil) != c.accepted || err != nil && !strings.Contains(err.Error(), "CRON_TZ=UTC "+c.period) {
			t.Errorf("%q on a host in %s: %v", c.period, c.host, err)
		}
	}
}

var (
	sampleZones = []string{
		"UTC", "Europe/Berlin", "Europe/Dublin", "America/New_York", "America/Santiago", "America/Havana", "America/St_Johns",
		"Australia/Lord_Howe", "Pacific/Chatham", "Africa/Casablanca", "Antarctica/Troll", "Asia/Kathmandu",
	}
	sampleExpressions = []string{
		"30 2 * * *", "0,45 0-3 * * *", "59 23 * * *", "15 1 * * 0", "@daily", "@hourly", "*/5 * * * *", "*/20 2 * * *", "10 */2 * * *", "0 0 29 2 *",
	}
)

// randomPeriod returns a cron expression and a time, which is a change of the clock if the
// zone has any.
func randomPeriod(t *testing.T, random *rand.Rand) (*Period, time.Time) {
	p := periodOf(t, "TZ="+sampleZones[random.IntN(len(sampleZones))]+" "+sampleExpressions[random.IntN(len(sampleExpressions))])
	at := utcTime(t, "2020-01-01 00:00").AddDate(0, 0, random.IntN(30*365))
	if _, change := at.In(p.zone).ZoneBounds(); !change.IsZero() {
		at = change.Truncate(time.Minute)
	}
	return p, at
}

func TestPeriod_RandomTimes(t *testing.T) {
	t.Parallel()
	random := rand.New(rand.NewPCG(1, 2))
	for i := range 30 {
		p, at := randomPeriod(t, random)
		if i%10 == 0 {
			p = periodOf(t, (time.Duration(1+random.IntN(1e7)) * time.Millisecond).String())
		}
		var before time.Time
		for at = at.Add(-3 * time.Hour); ; at = at.Add(time.Duration(random.Int64N(int64(time.Hour)))) {
			latest, next := p.Latest(at), p.Next(at)
			if latest.Before(before) || latest.After(at) || !next.After(at) || !p.Next(latest).Equal(next) || !p.Latest(next).Equal(next) {
				t.Fatalf("%q at %v: latest is %v after %v, and next is %v", p, at, latest, before, next)
			}
			if before = latest; random.IntN(10) == 0 {
				break
			}
		}
	}
}

// A daemon wakes each minute. It starts a job with a fixed time for every reading of the
// clock that it has not yet passed, and any other job for the present reading.
func TestPeriod_AgreesWithDaemon(t *testing.T) {
	t.Parallel()
	random := rand.New(rand.NewPCG(3, 4))
	for range 200 {
		p, change := randomPeriod(t, random)
		from, to := change.Add(-4*time.Hour), change.Add(4*time.Hour)
		reading := func(at time.Time) time.Time { return at.UTC().Add(offsetAt(at.In(p.zone))) }
		var started, scheduled []time.Time
		for at, passed := from.Add(time.Minute), reading(from); !at.After(to); at = at.Add(time.Minute) {
			now := reading(at)
			if !p.fixed {
				passed = now.Add(-time.Minute)
			}
			if now.After(passed) {
				if !p.wall.Next(passed).After(now) {
					started = append(started, at)
				}
				passed = now
			}
		}
		for at := p.Next(from); !at.After(to); at = p.Next(at) {
			scheduled = append(scheduled, at)
		}
		if !slices.EqualFunc(started, scheduled, time.Time.Equal) {
			t.Errorf("%q around %v: a daemon starts the job at %v, but the periods begin at %v", p, change, started, scheduled)
		}
	}
}

func TestScheduled_Forms(t *testing.T) {
	t.Parallel()
	const newYork = "TZ=America/New_York 30 2 * * *"
	for _, c := range []struct{ period, flag, want string }{
		{"1m", "2026-03-29T02:30:59.5Z", "2026-03-29 02:30"},
		{"1m", "2026-03-29t04:30+02:00", "2026-03-29 02:30"},
		{"1m", "2026-03-29 04:30:00+02", "2026-03-29 02:30"},
		{"1m", "2026-03-28 21:30:00 -0500", "2026-03-29 02:30"},
		{"1m", "2026-03-29 2:30", "2026-03-29 02:30"},
		{"1m", "@1774751400", "2026-03-29 02:30"},
		{"1h", "2026-03-29", "2026-03-29 00:00"},
		{"7d", "2026-03-29", "2026-03-23 00:00"},
		{newYork, "2026-03-01 02:30", "2026-03-01 07:30"},
		{newYork, "2026-03-01 02:30 UTC", "2026-02-28 07:30"},
		{newYork, "2026-03-01", "2026-03-01 07:30"},
		{newYork, "2026-03-08 02:30", "2026-03-08 07:00"},
		{"TZ=Europe/Berlin 30 2 * * *", "2026-03-29 02:30", "2026-03-29 01:00"},
		{"TZ=Europe/Berlin 30 2 * * *", "2026-10-25 02:30", "2026-10-25 00:30"},
		{"TZ=Europe/Berlin 15,45 2 * * *", "2026-10-25 02:15", "2026-10-25 00:15"},
		{"TZ=Europe/Berlin 15 2,3 * * *", "2026-03-29 02:15", "2026-03-29 01:00"},
		{"TZ=America/Santiago @daily", "2023-09-03", "2023-09-03 04:00"},
	} {
		var f Time
		if err := f.Set(c.flag); err != nil {
			t.Errorf("%q: %v", c.flag, err)
		} else if got := periodOf(t, c.period).At(f); !got.Equal(utcTime(t, c.want)) {
			t.Errorf("%q of %q is %v, want %s", c.flag, c.period, got, c.want)
		}
	}
	for _, text := range []string{"", "yesterday", "02:30", "2026-02-30", "2026-03-29 02:30 CET", "0001-01-01T00:00:00Z", "@0", "@1774751400000"} {
		if f := new(Time); f.Set(text) == nil {
			t.Errorf("%q was read as %v", text, f)
		}
	}
}
