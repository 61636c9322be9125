package main

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	cron "github.com/netresearch/go-cron"
)

// cronParser reads the five fields as Vixie cron does.
var cronParser = cron.MustNewParser(cron.Minute | cron.Hour | cron.Dom | cron.Month | cron.Dow | cron.Descriptor |
	cron.DowOrDom | cron.StepWildcard | cron.LenientSteps).WithMaxSearchYears(searchYears)

func (p *period) Set(s string) (err error) {
	*p, err = parsePeriod(s, time.Now())
	return err
}

// parsePeriod takes now in the host's time zone.
func parsePeriod(s string, now time.Time) (period, error) {
	fields := strings.Fields(s)
	if len(fields) == 0 || len(fields) == 1 && !strings.ContainsAny(s, "@*=") {
		every, err := parseDays(strings.TrimSpace(s))
		switch {
		case err != nil:
			return period{}, errors.New("expected a duration such as 90m or 1d, or a quoted cron expression such as '30 2 * * *'")
		case every <= 0 || every%time.Millisecond != 0:
			return period{}, errors.New("the duration must be a positive whole number of milliseconds")
		}
		return period{text: s, every: every, zone: time.UTC}, nil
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
	}
	if err := p.parseFields(fields); err != nil {
		return period{}, err
	}
	if p.wall.Minute == 0 || p.wall.Hour == 0 || p.next(now).IsZero() { // Searching for an empty list takes seconds.
		return period{}, errors.New("the cron expression matches no date")
	}
	if !hasZone && !p.sameInZoneOf(now) {
		return period{}, fmt.Errorf("this host's time zone is not UTC, so name the schedule's zone, as in 'CRON_TZ=Europe/Berlin %[1]s' or 'CRON_TZ=UTC %[1]s'",
			strings.Join(fields, " "))
	}
	return p, nil
}

func (p *period) parseFields(fields []string) error {
	spec := strings.Join(fields, " ")
	switch {
	case strings.HasPrefix(spec, "@every"):
		return errors.New("@every counts from a scheduler's start, which differs between hosts: give the duration alone, such as 90m")
	case spec == "@reboot":
		return errors.New("@reboot has no periods: omit --once-per")
	case len(fields) != 5 && !strings.HasPrefix(spec, "@"):
		return fmt.Errorf("a cron expression has 5 fields (minute, hour, day, month, weekday) inside one pair of quotes, but this has %d", len(fields))
	}
	schedule, err := cronParser.Parse("TZ=UTC " + spec)
	if err != nil {
		return err
	}
	var ok bool
	if p.wall, ok = schedule.(*cron.SpecSchedule); !ok {
		return fmt.Errorf("%s has no periods", spec)
	}
	p.fixed = spec != "@hourly" && (len(fields) == 1 || fields[0][0] != '*' && fields[1][0] != '*')
	return nil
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
