package period

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	cron "github.com/netresearch/go-cron"
)

// A start that finds no new period succeeds without running the job. So the periods must be the times
// of the scheduler, which may be a descendant of Vixie cron, or Kubernetes with robfig/cron's parser.
// The times of both together would not do: a retry or once.Loop would run the job at the other's
// times, and status would find it overdue. An expression is therefore refused if they disagree:
//
//   - A date must match both the day and the weekday if one of them is a wildcard, and otherwise
//     either. For cron, a wildcard is a field that begins with a star, such as */2. For Kubernetes,
//     it has a star without a step anywhere, as in 1,*.
//   - The weekdays 1/2 end on Saturday for Kubernetes. Other parsers go on to Sunday, day 7, and
//     Debian's cron and cronie refuse this form.
//   - Kubernetes starts a job again in the hour that a change of the clock repeats. cron does so only
//     if the minute or the hour begins with a star. A job for particular times must not run again, so
//     this is refused only for a job of every minute or every hour, such as 0 0-23 * * *.

// checkAmbiguity applies these rules to the fields of p.
func (p *Period) checkAmbiguity(fields []string, now time.Time) error {
	if len(fields) != len(cronFields) {
		return nil
	}
	w, day, weekday := p.wall, fields[dayField], fields[weekdayField]
	bothInCron := strings.ContainsAny(day[:1]+weekday[:1], "*?")
	bothInKubernetes := (w.Dom|w.Dow)&star != 0
	everyDate := hasAll(w.Dom, 1, 31) && hasAll(w.Dow, 0, 6)
	switch {
	case w.Dow != wallSchedule(fields, cron.DowStepToSaturday).Dow:
		return fmt.Errorf("schedulers disagree on whether the weekdays %s include Sunday: write '%s' without Sunday, as in Kubernetes, or '%s' with it",
			weekday, p.textWith(endSteps(fields, "6")), p.textWith(endSteps(fields, "7")))
	case w.DowOrDom && bothInCron != bothInKubernetes && !everyDate:
		both, either := "cron", "Kubernetes"
		if bothInKubernetes {
			both, either = either, both
		}
		return fmt.Errorf("cron and Kubernetes read the day and the weekday differently: write '%s' for dates that match both, as in %s, "+
			"or '%s' for dates that match either, as in %s", p.textWith(fields)+bothDays, both, p.textWith(spellOutDays(fields)), either)
	case p.fixed && len(offsetsInYear(now.In(p.zone))) > 1:
		if starred := starTimes(fields, w); !slices.Equal(starred, fields) {
			return fmt.Errorf("cron and Kubernetes disagree on whether the job runs in the hour that repeats when the clocks go back: write '%s'", p.textWith(starred))
		}
	}
	return nil
}

// textWith returns the expression with other fields after its zone.
func (p *Period) textWith(fields []string) string {
	if zone := strings.Fields(p.text)[0]; strings.Contains(zone, "=") {
		fields = slices.Concat([]string{"CRON_TZ=" + p.zone.String()}, fields)
	}
	return strings.Join(fields, " ")
}

var (
	openStep = regexp.MustCompile(`(?i)(^|,)([0-6]|[a-z]+)/`)
	wildcard = regexp.MustCompile(`[*?][^,/]*`)
)

// endSteps gives weekdays such as 1/2 a range that ends on the day last.
func endSteps(fields []string, last string) []string {
	fields = slices.Clone(fields)
	fields[weekdayField] = openStep.ReplaceAllString(fields[weekdayField], "${1}${2}-"+last+"/")
	return fields
}

// spellOutDays replaces the stars in the day and the weekday with ranges.
func spellOutDays(fields []string) []string {
	fields = slices.Clone(fields)
	fields[dayField] = wildcard.ReplaceAllString(fields[dayField], "1-31")
	fields[weekdayField] = wildcard.ReplaceAllString(fields[weekdayField], "0-6")
	return fields
}

// starTimes replaces a minute or an hour that has every value with a star.
func starTimes(fields []string, s *cron.SpecSchedule) []string {
	fields = slices.Clone(fields)
	if hasAll(s.Minute, 0, 59) {
		fields[minuteField] = "*"
	}
	if hasAll(s.Hour, 0, 23) {
		fields[hourField] = "*"
	}
	return fields
}
