package examples

import (
	"errors"
	"math/rand/v2"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/robfig/cron/v3"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/once"
)

// The span in which schedules are compared.
var (
	firstDate = time.Date(2027, time.January, 1, 0, 0, 0, 0, time.UTC)
	lastDate  = firstDate.AddDate(2, 0, 0)
)

// datesOf returns the times of next in the span.
func datesOf(next func(time.Time) time.Time) (dates []time.Time) {
	for t := next(firstDate.Add(-time.Second)); !t.IsZero() && t.Before(lastDate); t = next(t) {
		dates = append(dates, t)
	}
	return dates
}

func periodsOf(expression string) ([]time.Time, error) {
	schedule := once.Cron(expression)
	if _, err := once.Next(schedule, firstDate); err != nil {
		return nil, err
	}
	return datesOf(func(t time.Time) time.Time { next, _ := once.Next(schedule, t); return next }), nil
}

var cronRange = regexp.MustCompile(`^(?:\*|(\d+)(?:-(\d+))?)(?:/(\d+))?$`)

// cronValues reads a field as a descendant of Vixie cron does that accepts 5/10 for 5-LAST/10.
func cronValues(field string, first, last int) (values []int, ok bool) {
	for part := range strings.SplitSeq(field, ",") {
		m := cronRange.FindStringSubmatch(part)
		if m == nil {
			return nil, false
		}
		number := func(text string, otherwise int) int {
			if n, err := strconv.Atoi(text); err == nil {
				return n
			}
			return otherwise
		}
		from, to := number(m[1], first), number(m[2], last)
		if m[1] == part {
			to = from
		}
		for n := from; n <= to; n += number(m[3], 1) {
			values = append(values, n)
		}
	}
	return values, true
}

// startsOfCron returns the midnights at which Vixie cron starts a job, if it accepts the fields.
func startsOfCron(day, weekday string) (dates []time.Time, ok bool) {
	days, dayOK := cronValues(day, 1, 31)
	weekdays, weekdayOK := cronValues(weekday, 0, 7)
	for t := firstDate; t.Before(lastDate); t = t.AddDate(0, 0, 1) {
		onDay := slices.Contains(days, t.Day())
		onWeekday := slices.ContainsFunc(weekdays, func(n int) bool { return n%7 == int(t.Weekday()) })
		if onDay && onWeekday || (onDay || onWeekday) && day[0] != '*' && weekday[0] != '*' {
			dates = append(dates, t)
		}
	}
	return dates, dayOK && weekdayOK
}

func randomField(random *rand.Rand, first, last int) string {
	parts := make([]string, 1+random.IntN(5)/4)
	for i := range parts {
		from := first + random.IntN(last-first+1)
		single := strconv.Itoa(from)
		span := single + "-" + strconv.Itoa(from+random.IntN(last-from+1))
		whole := strconv.Itoa(first) + "-" + strconv.Itoa(last)
		parts[i] = []string{"*", "*", "?", single, single, span, whole}[random.IntN(7)]
		if random.IntN(3) == 0 {
			parts[i] += "/" + strconv.Itoa(1+random.IntN(7))
		}
	}
	return strings.Join(parts, ",")
}

// Kubernetes reads a CronJob's schedule with robfig/cron. Each scheduler's starts are the periods of
// the expression, or else of one that its error suggests.
func TestCron_GeneratedExpressions_HaveTheTimesOfCronAndKubernetes(t *testing.T) {
	t.Parallel()
	random, refused := rand.New(rand.NewPCG(1, 2)), 0
	const count = 200
	for range count {
		day, weekday := randomField(random, 1, 31), randomField(random, 0, 6+random.IntN(2))
		expression := "CRON_TZ=UTC 0 0 " + day + " * " + weekday
		readings := map[string][]time.Time{}
		if dates, ok := startsOfCron(day, weekday); ok {
			readings["cron"] = dates
		}
		if schedule, err := cron.ParseStandard(expression); err == nil {
			readings["Kubernetes"] = datesOf(schedule.Next)
		}
		if _, err := periodsOf(expression); err != nil {
			refused++
			alike := len(readings) == 2 && slices.EqualFunc(readings["cron"], readings["Kubernetes"], time.Time.Equal)
			if alike && day != "1-31" { // that matches whatever the weekdays mean
				t.Errorf("both schedulers read %q alike, but: %v", expression, err)
			}
		}
		offered := offeredPeriods(t, expression)
		for scheduler, starts := range readings {
			if !slices.ContainsFunc(offered, func(periods []time.Time) bool { return slices.EqualFunc(periods, starts, time.Time.Equal) }) {
				t.Errorf("%q: no periods match the starts of %s", expression, scheduler)
			}
		}
	}
	if refused == 0 || refused > count/2 {
		t.Errorf("%d of %d expressions were refused", refused, count)
	}
}

var suggestion = regexp.MustCompile(`'([^']+)'`)

// offeredPeriods returns the periods of the expression, or those of each that its errors lead to.
func offeredPeriods(t *testing.T, expression string) (offered [][]time.Time) {
	periods, err := periodsOf(expression)
	if !errors.Is(err, lock.ErrInvalid) {
		expect.OK(t, err)
		return [][]time.Time{periods}
	}
	for _, m := range suggestion.FindAllStringSubmatch(err.Error(), -1) {
		if m[1] == expression {
			t.Fatalf("the error suggests the refused expression: %v", err)
		}
		offered = append(offered, offeredPeriods(t, m[1])...)
	}
	return offered
}
