// Package robfigcron runs each period of a job of github.com/robfig/cron/v3 once, however many
// instances of a service there are.
//
// The job starts at the times of [once.Cron], not at robfig/cron's own, which skip or repeat a time
// such as 02:30 when the clocks change.
package robfigcron

import (
	"context"
	"log/slog"
	"strings"
	"time"

	"github.com/robfig/cron/v3"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/once"
)

// Add schedules fn as the job name. One instance runs it while the others wait, until the next
// period begins, to take over if it fails. opts are those of [once.Do], such as [once.Lock],
// [once.StartWithin] or another [lock.MaxWait]. End ctx before you wait for c.Stop.
//
// spec is a cron expression that [once.Cron] accepts, whatever c's parser is, or "@every 6h" for the
// times of [once.Every]. An expression without CRON_TZ is in the zone of cron.WithLocation.
//
// Every error of a run goes to slog's default logger. It is lock.ErrHeld if the wait ended before
// the period had succeeded.
//
//	id, err := Add(ctx, c, "CRON_TZ=Europe/Berlin 30 2 * * *", locks, "mail", sendMail)
func Add(ctx context.Context, c *cron.Cron, spec string, locks lock.Locker, name string, fn func(context.Context, once.Run) error, opts ...lock.Option) (cron.EntryID, error) {
	if every, ok := strings.CutPrefix(spec, "@every "); ok {
		spec = every
	} else if zone := c.Location(); zone != time.Local && !strings.Contains(spec, "=") { //nolint:gosmopolitan // the default, whose name once.Cron cannot use
		spec = "CRON_TZ=" + zone.String() + " " + spec
	}
	schedule := once.Cron(spec)
	if _, err := once.Next(schedule, time.Now()); err != nil {
		return 0, err
	}

	added := make(chan struct{})
	defer close(added)
	var id cron.EntryID
	id = c.Schedule(periods{schedule}, cron.FuncJob(func() {
		<-added
		entry := c.Entry(id) // Prev is the time for which this run was scheduled
		if !entry.Valid() {
			return // removed meanwhile
		}
		wait := lock.MaxWait(max(time.Until(entry.Next), time.Second))
		err := once.Do(ctx, locks, name, entry.Prev, fn, append([]lock.Option{schedule, wait}, opts...)...)
		if err != nil {
			slog.Error("the job failed", "job", name, "period", entry.Prev, "err", err)
		}
	}))
	return id, nil
}

// periods is a cron.Schedule that starts a job at the beginning of each period.
type periods struct{ schedule once.ScheduleOption }

func (p periods) Next(t time.Time) time.Time {
	next, _ := once.Next(p.schedule, t) // Add has checked the schedule
	return next.In(t.Location())
}
