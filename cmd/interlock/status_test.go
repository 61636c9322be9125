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
	"github.com/interlock-go/lock/internal/stores/memstore"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

func TestStatus_Overdue(t *testing.T) {
	t.Parallel()
	o := statusFlags{overdue: 2 * time.Hour}
	expect.OK(t, o.period.Set("TZ=UTC 0 3 * * 1-5"))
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
type recordsRefused struct{ *memstore.Store }

func (recordsRefused) ReadRecord(context.Context, string) (int64, error) {
	return 0, fmt.Errorf("%w: no right to read records", lock.ErrRefused)
}

func TestStatus_RecordsRefused(t *testing.T) {
	t.Parallel()
	l, err := lock.New(recordsRefused{memstore.New()})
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
	expect.OK(t, o.period.Set("1h"))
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

func utcTime(t *testing.T, text string) time.Time {
	t.Helper()
	at, err := time.Parse("2006-01-02 15:04", text)
	if err != nil {
		t.Fatal(err)
	}
	return at
}
