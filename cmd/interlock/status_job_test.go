//go:build unix

package main

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/memory"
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
	check("status --json", exitFree, "")
	check("forget", exitNoRecord, "my job has no record")
	check(monitor, exitOverdue, "last success: none")
	check(monitor+" --json", exitOverdue, `{"name":"my job","state":"free","job":"never"}`)

	recordSuccess(t, l, "my job", utcTime(t, "2020-01-01 03:00"))
	check("status", exitFree, "my job is not held\nlast success: the period of 2020-01-01T03:00:00Z (")
	check("status --json", exitFree, `{"name":"my job","state":"free","last_success":"2020-01-01T03:00:00Z"}`)
	check(monitor, exitOverdue, "overdue: no success for the period of 2020-01-01T04:00:00Z")
	h := take(t, l, "my job")
	check("status --json", 0, `"last_success":"2020-01-01T03:00:00Z"}`)
	check(monitor+" --json", exitOverdue, `"state":"held"`)
	if err := h.Release(t.Context()); err != nil {
		t.Fatal(err)
	}

	hour := time.Now().Truncate(time.Hour)
	recordSuccess(t, l, "my job", hour.Add(-time.Minute))
	check(monitor+" --json", exitOverdue, `"job":"foreign"`)
	check(monitor, exitOverdue, "not a time of this schedule")
	recordSuccess(t, l, "my job", hour)
	check(monitor+" --json", 0, `"job":"ok"`)

	recordSuccess(t, l, "my job", utcTime(t, "2200-01-01 00:00"))
	check("status", exitFree, "interlock forget -- 'my job'\n")
	check(monitor+" --json", exitOverdue, `"job":"future"`)
	check("forget", 0, "its last success was the period of 2200-01-01T00:00:00Z (in ")
	check("status --json", exitFree, "")
	recordSuccess(t, l, "my job", utcTime(t, "2020-01-01 03:00"))
	check("forget --json", 0, `{"name":"my job","last_success":"2020-01-01T03:00:00Z"}`)

	check("status --overdue 1h", exitMisuse, "go together")
	check("status --once-per 1h", exitMisuse, "go together")
	check("status --once-per 1h --overdue -1s", exitMisuse, "expected a duration")
}

func TestStatus_Overdue(t *testing.T) {
	t.Parallel()
	o := statusFlags{period: *periodOf(t, "0 3 * * 1-5"), overdue: 2 * time.Hour}
	friday := utcTime(t, "2026-03-06 03:00")
	for now, want := range map[string]string{
		"2026-03-06 02:58": jobFuture,
		"2026-03-06 02:59": jobOK, // the clock of the job's host is a little ahead
		"2026-03-08 12:00": jobOK,
		"2026-03-09 04:59": jobOK,
		"2026-03-09 05:00": jobOverdue,
		"2026-03-10 03:01": jobOverdue,
	} {
		if got := o.stateAt(utcTime(t, now), "n", friday).verdict; got != want {
			t.Errorf("at %s the job is %q, want %q", now, got, want)
		}
	}
}

// recordsRefused is a store whose user may inspect locks, but not read records.
type recordsRefused struct{ *memory.Store }

func (recordsRefused) ReadRecord(context.Context, string) (int64, error) {
	return 0, fmt.Errorf("%w: no right to read records", lock.ErrRefused)
}

func TestStatus_RecordsRefused(t *testing.T) {
	t.Parallel()
	l, err := lock.New(recordsRefused{memory.NewStore()})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	take(t, l, "n")
	var o statusFlags
	var out strings.Builder
	if code, err := o.status(t.Context(), &out, l, "n"); code != 0 || err != nil || strings.Count(out.String(), "\n") != 2 {
		t.Errorf("exit code %d, error %v:\n%s", code, err, &out)
	}
	o.period = *periodOf(t, "1h")
	if _, err := o.status(t.Context(), &out, l, "n"); err == nil {
		t.Error("--overdue judged a record that it could not read")
	}
}

func TestShow_Detachable(t *testing.T) {
	t.Parallel()
	all := []lock.Entry{{Name: "deploy", Detachable: true}}
	var text, line strings.Builder
	if err := new(inspectFlags).show(&text, all); err != nil || !strings.Contains(text.String(), "held (ticket)") {
		t.Errorf("error %v:\n%s", err, &text)
	}
	var l entryLine
	if err := (&inspectFlags{json: true}).show(&line, all); err != nil || json.Unmarshal([]byte(line.String()), &l) != nil || !l.Detachable || l.State != "held" {
		t.Errorf("error %v:\n%s", err, &line)
	}
}
