//go:build unix

package e2e

import (
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock/cmd/interlock/internal/exitcode"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// startAt runs the job n as if it were started at that time, and checks whether COMMAND ran.
func startAt(t *testing.T, url, per, at string, runs bool, code int, flags ...string) (stderr string) {
	t.Helper()
	p := start(t, url, append(flags, "--once-per", per, "--scheduled", at, "n", "--", "echo", "ran")...)
	if ran := p.line() == "ran"; ran != runs || p.wait() != code {
		t.Errorf("%q at %s: ran %v with exit code %d, want %v and %d: %s", per, at, ran, p.wait(), runs, code, p.errors())
	}
	return p.errors()
}

// Each recipe runs at 03:00 or before, so a start by hand at 01:00 precedes the night's own.
func TestRecipes_RepeatByHand_NextNightStillRuns(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../../../../docs/jobs.md")
	expect.OK(t, err)
	recipes := regexp.MustCompile(`(?m)^(?:\d+ \d+ \* \* \* .*?--once-per '?| +command: .*"--once-per", ")([^'"]+)`).FindAllStringSubmatch(string(page), -1)
	if len(recipes) != 3 {
		t.Fatalf("the nightly recipes are %q, want three", recipes)
	}
	for _, recipe := range recipes {
		url, per := fileURL(t), recipe[1]
		startAt(t, url, per, "2026-01-01 03:00", true, 0)
		startAt(t, url, per, "2026-01-02 01:00", true, 0, "--rerun")
		startAt(t, url, per, "2026-01-02 01:00", false, 0)
		startAt(t, url, per, "2026-01-02 03:00", true, 0)
	}
}

func TestRunOncePer_EditedSchedule_RepeatsNoPeriod(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		from, to, succeeded, retried, next string
		code                               int
	}{
		{"CRON_TZ=UTC 0 2 * * 6", "CRON_TZ=UTC 0 3 * * 6", "03T02", "06T10", "10T03", 0},
		{"CRON_TZ=UTC 0 3 * * 6", "CRON_TZ=UTC 0 2 * * 6", "03T03", "06T10", "10T02", 0},
		{"CRON_TZ=UTC 0 2 * * *", "CRON_TZ=America/New_York 0 2 * * *", "03T02", "03T07", "04T07", exitcode.Missed},
		{"CRON_TZ=UTC 0 2 * * *", "CRON_TZ=Europe/Berlin 0 2 * * *", "03T02", "03T07", "04T01", exitcode.Missed},
		{"24h", "CRON_TZ=UTC 0 3 * * *", "03T03", "03T04", "04T03", exitcode.Missed},
	} {
		url, at := fileURL(t), func(dayAndHour string) string { return "2026-01-" + dayAndHour + ":00:00Z" }
		startAt(t, url, c.from, at(c.succeeded), true, 0)
		if said := startAt(t, url, c.to, at(c.retried), false, c.code, "-q"); !strings.Contains(said, "not a time of this schedule") {
			t.Errorf("from %q to %q: standard error is %q", c.from, c.to, said)
		}
		startAt(t, url, c.to, at(c.next), true, 0)
	}
}

func TestRunOncePer_ScheduledFromTheClock_RunsOnOneHost(t *testing.T) {
	t.Parallel()
	url, at := fileURL(t), time.Now().Truncate(time.Hour).Add(-time.Minute+123456789)
	startAt(t, url, "1h", at.Format(time.RFC3339Nano), true, 0)
	startAt(t, url, "1h", at.Add(time.Second).Format(time.RFC3339), false, 0)
}
