package main

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"
)

func (p *period) Set(s string) (err error) {
	*p, err = parsePeriod(s, time.Now())
	return err
}

// parsePeriod takes now in the host's time zone.
func parsePeriod(s string, now time.Time) (period, error) {
	fields := strings.Fields(s)
	switch every, err := parseDuration(s); {
	case err == nil && (every == 0 || every%time.Millisecond != 0):
		return period{}, errors.New("the duration must be a positive whole number of milliseconds")
	case err == nil:
		return period{text: s, every: every, zone: time.UTC}, nil
	case len(fields) < 4 && !strings.ContainsAny(s, "@*=:") && calendarWords[strings.ToLower(strings.TrimSpace(s))] == "":
		return period{}, fmt.Errorf("%w, or a quoted cron expression such as '30 2 * * *' or @monthly", err)
	}

	p := period{text: s, zone: time.UTC}
	key, zone, hasZone := strings.Cut(fields[0], "=")
	if hasZone {
		if key != "CRON_TZ" && key != "TZ" {
			return period{}, errors.New("only CRON_TZ= or TZ= may come before the cron expression")
		}
		var err error
		zone = strings.Trim(zone, `"'`)
		if p.zone, err = time.LoadLocation(zone); err != nil || zone == "" || strings.EqualFold(zone, "Local") || zone == "localtime" {
			return period{}, fmt.Errorf("unknown time zone %q: expected a name such as Europe/Berlin or UTC", zone)
		}
		fields = fields[1:]
		if every, _ := parseDuration(strings.Join(fields, " ")); every > 0 {
			return period{}, errors.New("a duration has no time zone: give it alone, or write @daily or the 5 fields of a cron expression after the zone")
		}
	}
	wall, err := parseCron(fields)
	if err != nil {
		return period{}, err
	}
	p.wall = wall
	p.fixed = !strings.EqualFold(fields[0], "@hourly") && (len(fields) == 1 || fields[0][0] != '*' && fields[1][0] != '*')
	if p.wall.Minute == 0 || p.wall.Hour == 0 || p.next(now).IsZero() { // Searching for an empty list takes seconds.
		return period{}, errors.New("the cron expression matches no date")
	}
	if !hasZone && !p.sameInZoneOf(now) {
		return period{}, fmt.Errorf("this host's time zone is not UTC, so name the schedule's zone, as in 'CRON_TZ=Europe/Berlin %[1]s' or 'CRON_TZ=UTC %[1]s'",
			strings.Join(fields, " "))
	}
	return p, nil
}

// sameInZoneOf reports whether the expression means the same times in the zone of now as in
// UTC, all year. That is so if the zone is UTC, and for expressions such as */5 * * * *.
func (p *period) sameInZoneOf(now time.Time) bool {
	const star = 1 << 63 // how the library marks a wildcard
	all := func(field uint64, from, to int) bool { return field&^star == 1<<(to+1)-1<<from }
	w := p.wall
	hourly := !p.fixed && all(w.Hour, 0, 23) && all(w.Dom, 1, 31) && all(w.Month, 1, 12) && all(w.Dow, 0, 6)
	for week := range 53 {
		offset := offsetAt(now.AddDate(0, 0, 7*week))
		if offset != 0 && !hourly {
			return false
		}
		shift := int(offset.Abs().Minutes())
		for minute := range 60 {
			if w.Minute>>minute&1 != w.Minute>>((minute+shift)%60)&1 {
				return false
			}
		}
	}
	return true
}

// timeFlag is the value of --scheduled. See [period.at].
type timeFlag struct {
	t        time.Time // zero if not set; read as UTC if noOffset
	noOffset bool
	dateOnly bool
}

func (f *timeFlag) Type() string { return "time" }

func (f *timeFlag) String() string {
	if f.t.IsZero() {
		return ""
	}
	return f.t.Format(time.RFC3339Nano)
}

func (f *timeFlag) Set(s string) error {
	parsed, ok := parseTime(strings.ToUpper(strings.TrimSpace(s)))
	switch {
	case !ok:
		return errors.New("expected a time such as 2026-03-29T02:30:00Z, '2026-03-29 02:30', 2026-03-29 or @1774751400")
	case parsed.t.UnixMilli() < 1 || parsed.t.UTC().Year() > 9999:
		return errors.New("the time must lie between 1970 and 9999")
	}
	*f = parsed
	return nil
}

func parseTime(s string) (timeFlag, bool) {
	if digits, ok := strings.CutPrefix(s, "@"); ok {
		seconds, err := strconv.ParseInt(digits, 10, 48)
		return timeFlag{t: time.Unix(seconds, 0).UTC()}, err == nil
	}
	if t, err := time.Parse(time.DateOnly, s); err == nil {
		return timeFlag{t: t, noOffset: true, dateOnly: true}, true
	}
	if rest, ok := strings.CutSuffix(s, " UTC"); ok {
		s = rest + "Z"
	}
	for _, clock := range []string{"T15:04:05", "T15:04", " 15:04:05", " 15:04"} {
		for _, offset := range []string{"", "Z07:00", "Z0700", "Z07", " Z07:00", " Z0700"} {
			if t, err := time.Parse(time.DateOnly+clock+offset, s); err == nil {
				return timeFlag{t: t.UTC(), noOffset: offset == ""}, true
			}
		}
	}
	return timeFlag{}, false
}
