package period

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/interlock-go/lock/internal/base/textparse"
)

// Set parses the flag's value.
func (p *Period) Set(s string) (err error) {
	*p, err = Parse(s, time.Now())
	return err
}

// Parse reads a duration or a cron expression. It takes now in the host's time zone.
func Parse(s string, now time.Time) (Period, error) {
	fields := strings.Fields(s)
	switch every, err := ParseDuration(s); {
	case err == nil && (every == 0 || every%time.Millisecond != 0):
		return Period{}, errors.New("the duration must be a positive whole number of milliseconds")
	case err == nil:
		return Period{text: s, every: every, zone: time.UTC}, nil
	case len(fields) < 4 && !strings.ContainsAny(s, "@*=:") && calendarWords[strings.ToLower(strings.TrimSpace(s))] == "":
		return Period{}, fmt.Errorf("%w, or a quoted cron expression such as '30 2 * * *' or @monthly", err)
	}

	p := Period{text: s, zone: time.UTC}
	key, zone, hasZone := strings.Cut(fields[0], "=")
	if hasZone {
		if key != "CRON_TZ" && key != "TZ" {
			return Period{}, errors.New("only CRON_TZ= or TZ= may come before the cron expression")
		}
		var err error
		zone = strings.Trim(zone, `"'`)
		if p.zone, err = time.LoadLocation(zone); err != nil || zone == "" || strings.EqualFold(zone, "Local") || zone == "localtime" {
			return Period{}, fmt.Errorf("unknown time zone %q: expected a name such as Europe/Berlin or UTC", zone)
		}
		fields = fields[1:]
		if every, _ := ParseDuration(strings.Join(fields, " ")); every > 0 {
			return Period{}, errors.New("a duration has no time zone: give it alone, or write @daily or the 5 fields of a cron expression after the zone")
		}
	}
	wall, err := parseCron(fields)
	if err != nil {
		return Period{}, err
	}
	p.wall = wall
	p.fixed = !strings.EqualFold(fields[0], "@hourly") && (len(fields) == 1 || fields[minuteField][0] != '*' && fields[hourField][0] != '*')
	if err := p.checkAmbiguity(fields, now); err != nil {
		return Period{}, err
	}
	if p.wall.Minute == 0 || p.wall.Hour == 0 || p.Next(now).IsZero() { // Searching for an empty list takes seconds.
		return Period{}, errors.New("the cron expression matches no date")
	}
	if !hasZone && !p.sameInZoneOf(now) {
		return Period{}, fmt.Errorf("this host's time zone is not UTC, so name the schedule's zone, as in 'CRON_TZ=Europe/Berlin %[1]s' or 'CRON_TZ=UTC %[1]s'",
			strings.Join(fields, " "))
	}
	return p, nil
}

// sameInZoneOf reports whether the expression means the same times in the zone of now as in
// UTC, all year. That is so if the zone is UTC, and for expressions such as */5 * * * *.
func (p *Period) sameInZoneOf(now time.Time) bool {
	w := p.wall
	hourly := !p.fixed && hasAll(w.Hour, 0, 23) && hasAll(w.Dom, 1, 31) && hasAll(w.Month, 1, 12) && hasAll(w.Dow, 0, 6)
	for _, offset := range offsetsInYear(now) {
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

// offsetsInYear returns the successive offsets of the zone of t, in the year from t on.
func offsetsInYear(t time.Time) (offsets []time.Duration) {
	for week := range 53 {
		offsets = append(offsets, offsetAt(t.AddDate(0, 0, 7*week)))
	}
	return slices.Compact(offsets)
}

var bareNumber = regexp.MustCompile(`^\d*\.?\d+$`)

// ParseDuration reads the duration of any flag. It refuses a number alone, which means seconds
// to flock, minutes to CI systems and milliseconds to other lock libraries.
func ParseDuration(s string) (time.Duration, error) {
	s = strings.TrimSpace(s)
	switch d, ok := textparse.Duration(s); {
	case ok && d >= 0:
		return d, nil
	case strings.HasPrefix(s, "-"):
		return 0, errors.New("expected a duration that is not negative, such as 30s")
	case bareNumber.MatchString(s):
		return 0, fmt.Errorf("expected a duration with a unit, such as %[1]ss for seconds or %[1]sm for minutes", s)
	}
	return 0, errors.New("expected a duration in ms, s, m, h, d or w, such as 30s or 1d12h")
}
