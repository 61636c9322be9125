//go:build unix

package e2e

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/cmd/interlock/internal/exitcode"
	"github.com/interlock-go/lock/once"
)

func recordSuccess(t *testing.T, l lock.Locker, name string, scheduled time.Time) {
	t.Helper()
	if err := once.TryDo(t.Context(), l, name, scheduled, func(context.Context, once.Run) error { return nil }); err != nil {
		t.Fatal(err)
	}
}

func TestStatus_LifeOfRecord(t *testing.T) {
	t.Parallel()
	url := fileURL(t)
	l := rival(t, url)
	check := func(args string, wantCode int, want string) {
		t.Helper()
		out, errOut, code := look(t, append(strings.Fields(args), "--url", url, "my job")...)
		if code != wantCode || !strings.Contains(out+errOut, want) || want == "" && out+errOut != "" {
			t.Errorf("%s: exit code %d, want %d and %q:\n%s%s", args, code, wantCode, want, out, errOut)
		}
	}
	const monitor = "status --once-per 1h --overdue 1d"
	check("status --json", exitcode.Free, "")
	check("forget", exitcode.NoRecord, "my job has no record")
	check(monitor, exitcode.Overdue, "last success: none")
	check(monitor+" --json", exitcode.Overdue, `{"name":"my job","state":"free","job":"never"}`)

	recordSuccess(t, l, "my job", time.Date(2020, 1, 1, 3, 0, 0, 0, time.UTC))
	check("status", exitcode.Free, "my job is not held\nlast success: the period of 2020-01-01T03:00:00Z (")
	check("status --json", exitcode.Free, `{"name":"my job","state":"free","last_success":"2020-01-01T03:00:00Z"}`)
	check(monitor, exitcode.Overdue, "overdue: no success for the period of 2020-01-01T04:00:00Z")
	h := take(t, l, "my job")
	check("status --json", 0, `"last_success":"2020-01-01T03:00:00Z"}`)
	check(monitor+" --json", exitcode.Overdue, `"state":"held"`)
	if err := h.Release(t.Context()); err != nil {
		t.Fatal(err)
	}

	hour := time.Now().Truncate(time.Hour)
	recordSuccess(t, l, "my job", hour.Add(-time.Minute))
	check(monitor+" --json", exitcode.Overdue, `"job":"foreign"`)
	check(monitor, exitcode.Overdue, "not a time of this schedule")
	recordSuccess(t, l, "my job", hour)
	check(monitor+" --json", 0, `"job":"ok"`)

	recordSuccess(t, l, "my job", time.Date(2200, 1, 1, 0, 0, 0, 0, time.UTC))
	check("status", exitcode.Free, "interlock forget --url "+url+" -- 'my job'\n")
	check(monitor+" --json", exitcode.Overdue, `"job":"future"`)
	check("forget", 0, "its last success was the period of 2200-01-01T00:00:00Z (in ")
	check("status --json", exitcode.Free, "")
	recordSuccess(t, l, "my job", time.Date(2020, 1, 1, 3, 0, 0, 0, time.UTC))
	check("forget --json", 0, `{"name":"my job","last_success":"2020-01-01T03:00:00Z"}`)

	check("status --overdue 1h", exitcode.Misuse, "go together")
	check("status --once-per 1h", exitcode.Misuse, "go together")
	check("status --once-per 1h --overdue -1s", exitcode.Misuse, "expected a duration")
}
