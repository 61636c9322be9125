//go:build compat

package compat

import (
	"cmp"
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	_ "github.com/interlock-go/lock/file"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/once"
)

// The hosts take turns, so each must find the period of another done, and run the next.
func TestCommand_AndOnceCron_ShareAJob(t *testing.T) {
	commands := []string{buildCommand(t, lastRelease(t)), buildCommand(t, today(t))}
	t.Parallel()
	for _, c := range []struct{ today, release, from string }{
		{today: "CRON_TZ=Europe/Berlin 30 2 * * *", from: "2025-03-28"},
		{today: "CRON_TZ=Europe/Berlin 30 2 * * *", from: "2025-10-24"},
		{today: "TZ=America/Santiago @daily", from: "2025-09-05"},
		{today: "CRON_TZ=Australia/Lord_Howe 15 2 * * sun#1", from: "2025-09-01"},
		{today: "CRON_TZ=UTC 0 3 */2 * 1&", release: "CRON_TZ=UTC 0 3 */2 * 1", from: "2025-01-01"},
		{today: "1d12h", from: "2025-01-01"},
	} {
		s := newShell(t, "file://"+t.TempDir())
		l, err := lock.Open(expect.Context(t), s.vars["URL"])
		must(t, err)
		t.Cleanup(func() { l.Close() })
		s.vars["PERIOD0"], s.vars["PERIOD1"] = cmp.Or(c.release, c.today), c.today
		period, err := time.Parse(time.DateOnly, c.from)
		must(t, err)
		schedule := once.Cron(c.today)
		for turn := range 6 {
			period, err = once.Next(schedule, period)
			must(t, err)
			started := period.Add(time.Hour) // such as the second 02:30
			s.vars["AT"] = started.Format(time.RFC3339)
			for i := range 3 {
				host, isFirst := (turn+i)%3, i == 0
				if host == len(commands) {
					var ran time.Time
					must(t, once.Do(expect.Context(t), l, "job", started, func(_ context.Context, r once.Run) error { ran = r.Scheduled; return nil }, schedule))
					if isFirst && !ran.Equal(period) || !isFirst && !ran.IsZero() {
						t.Errorf("%q: as host %d of the period %v, Go ran %v", c.today, i+1, period, ran)
					}
					continue
				}
				p := s.start(commands[host], fmt.Sprintf("run --once-per $PERIOD%d --scheduled $AT job -- $JOB", host))
				if isFirst {
					p.exits(0, "LOCK_PERIOD="+period.Format(time.RFC3339))
				} else {
					p.skips(0)
				}
			}
		}
	}
}
