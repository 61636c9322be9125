package period

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	cron "github.com/netresearch/go-cron"
)

// cronSyntax is five fields, and also L, W and #. The library's errors speak of its own options,
// so users never see them.
const cronSyntax = cron.Minute | cron.Hour | cron.Dom | cron.Month | cron.Dow | cron.Descriptor | cron.DowOrDom | cron.LenientSteps | cron.Extended

// star is how the library marks a wildcard among the bits of a field.
const star = 1 << 63

// hasAll reports whether a field has every value of its range.
func hasAll(field uint64, from, to int) bool { return field&^star == 1<<(to+1)-1<<from }

// bothDays after the weekday field selects the dates that match both the day and the weekday.
const bothDays = "&"

// The positions of the fields.
const (
	minuteField = iota
	hourField
	dayField
	_
	weekdayField
)

var cronFields = [...]struct{ name, expected, words string }{
	{"minute", "0 to 59, as in 30, 10-20 or */5", ""},
	{"hour", "0 to 23, as in 2, 9-17 or */4", ""},
	{"day", "1 to 31, as in 15, 1-7 or */2, or L for the last day, or 15W for the weekday nearest to the 15th", ""},
	{
		"month", "1 to 12 or jan to dec, as in jul, 4-9 or */3",
		"january february march april may june july august september october november december",
	},
	{
		"weekday", "0 to 7 or sun to sat, as in sat,sun or mon-fri, or fri#2 for the month's second Friday, or fri#L for its last",
		"sunday monday tuesday wednesday thursday friday saturday",
	},
}

// calendarWords has what to write for systemd's words. Its week begins on Monday, unlike cron's.
var calendarWords = map[string]string{
	"minutely": "'* * * * *'", "hourly": "@hourly", "daily": "@daily", "monthly": "@monthly", "yearly": "@yearly", "annually": "@yearly",
	"weekly": "'0 0 * * mon' for Mondays, or @weekly for Sundays", "quarterly": "'0 0 1 */3 *'", "semiannually": "'0 0 1 */6 *'",
}

var (
	cronWord    = regexp.MustCompile(`[a-z]{4,}`)
	lastWeekday = regexp.MustCompile(`\b([0-7]|sun|mon|tue|wed|thu|fri|sat)l\b`)
	randomValue = regexp.MustCompile(`(?i)\b[hr]\b|~`)
)

// parseCron reads an expression without its time zone.
func parseCron(fields []string) (*cron.SpecSchedule, error) {
	if wall := wallSchedule(fields, 0); wall != nil {
		return wall, nil
	}
	spec := strings.ToLower(strings.Join(fields, " "))
	const fiveFields = "a cron expression has 5 fields (minute, hour, day, month, weekday) inside one pair of quotes"
	switch instead := calendarWords[strings.TrimPrefix(spec, "@")]; {
	case instead != "":
		return nil, fmt.Errorf("in place of %s, write %s", spec, instead)
	case strings.HasPrefix(spec, "@every"):
		return nil, errors.New("@every counts from a scheduler's start, which differs between hosts: give the duration alone, such as 90m")
	case spec == "@reboot", spec == "@manual":
		return nil, fmt.Errorf("%s has no periods: take a plain lock, without --once-per or once.Cron", spec)
	case strings.HasPrefix(spec, "@"):
		return nil, fmt.Errorf("unknown schedule %q: expected @hourly, @daily, @weekly, @monthly or @yearly, with nothing after it", spec)
	case strings.Contains(spec, ":"):
		return nil, errors.New(fiveFields + ": for Mondays at 02:30, write '30 2 * * mon'")
	case len(fields) > len(cronFields):
		return nil, fmt.Errorf("%s, but this has %d: leave out seconds, year, user and command, put a zone first as CRON_TZ=ZONE, "+
			"and name the weekdays if your scheduler counts Sunday as 1", fiveFields, len(fields))
	case len(fields) < len(cronFields):
		return nil, fmt.Errorf("%s, as in '30 2 * * *', but this has %d", fiveFields, len(fields))
	}
	return nil, fieldMistake(fields)
}

// wallSchedule returns nil if the fields are invalid, or have no scheduled times. options are
// added to cronSyntax.
func wallSchedule(fields []string, options cron.ParseOption) *cron.SpecSchedule {
	options |= cronSyntax
	spec := strings.ToLower(strings.Join(fields, " "))
	if len(fields) == len(cronFields) {
		normal := make([]string, len(fields))
		for i, field := range fields {
			normal[i] = normalField(i, field)
		}
		spec = strings.Join(normal, " ")
		if rest, ok := strings.CutSuffix(spec, bothDays); ok {
			spec = rest
			options &^= cron.DowOrDom
		}
	}
	schedule, _ := cron.MustNewParser(options).WithMaxSearchYears(searchYears).Parse("TZ=UTC " + spec)
	wall, _ := schedule.(*cron.SpecSchedule)
	return wall
}

// normalField gives field i the parser's spelling: sun for Sunday, and 5#l for 5L.
func normalField(i int, field string) string {
	field = cronWord.ReplaceAllStringFunc(strings.ToLower(field), func(word string) string {
		if strings.Contains(" "+cronFields[i].words, " "+word) {
			return word[:3]
		}
		return word
	})
	return lastWeekday.ReplaceAllString(field, "${1}#l")
}

// fieldMistake describes the first of five fields that the parser refuses.
func fieldMistake(fields []string) error {
	for i, f := range cronFields {
		alone := slices.Repeat([]string{"*"}, len(cronFields))
		alone[i] = fields[i]
		switch {
		case wallSchedule(alone, 0) != nil:
		case randomValue.MatchString(fields[i]):
			return fmt.Errorf("the %s field is %q, which lets each scheduler choose a value: write the earliest that it may choose (%s)", f.name, fields[i], f.expected)
		default:
			return fmt.Errorf("the %s field is %q: expected %s", f.name, fields[i], f.expected)
		}
	}
	return errors.New("the cron expression is too long: use ranges and steps")
}
