// Package robfigcron runs each period of a job of github.com/robfig/cron/v3 once, however many
// instances of a service there are.
//
// Give all instances the same time zone. "@every 6h" does not count from the start of an instance,
// as it otherwise does, but runs at the times of [once.Every]: at 00:00 UTC, 06:00 UTC and so on.
package robfigcron

import (
	"context"
	"log/slog"
	"time"

	"github.com/robfig/cron/v3"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/once"
)

// Add schedules fn as the job name. One instance runs it while the others wait, until the next
// period begins, to take over if it fails. opts are those of [once.Do], such as [once.Lock],
// [once.StartWithin] or another [lock.MaxWait]. End ctx before you wait for c.Stop.
//
// Every error of a run goes to slog's default logger. It is lock.ErrHeld if the wait ended before
// the period had succeeded.
//
//	id, err := Add(ctx, c, "0 * * * *", locks, "mail", sendMail)
func Add(ctx context.Context, c *cron.Cron, spec string, locks lock.Locker, name string, fn func(context.Context, once.Run) error, opts ...lock.Option) (cron.EntryID, error) {
	schedule, err := parse(c, spec)
	if err != nil {
		return 0, err
	}
	// A spec without CRON_TZ is in the zone of the time that it is given.
	next := func(t time.Time) time.Time { return schedule.Next(t.In(c.Location())) }

	added := make(chan struct{})
	defer close(added)
	var id cron.EntryID
	id = c.Schedule(schedule, cron.FuncJob(func() {
		<-added
		entry := c.Entry(id) // Prev is the time for which this run was scheduled
		if !entry.Valid() {
			return // removed meanwhile
		}
		wait := lock.MaxWait(max(time.Until(entry.Next), time.Second))
		err := once.Do(ctx, locks, name, entry.Prev, fn, append([]lock.Option{once.Schedule(next), wait}, opts...)...)
		if err != nil {
			slog.Error("the job failed", "job", name, "period", entry.Prev, "err", err)
		}
	}))
	return id, nil
}

// parse reads spec with c's own parser, which only adding a job can reach.
func parse(c *cron.Cron, spec string) (cron.Schedule, error) {
	id, err := c.AddFunc(spec, func() {})
	if err != nil {
		return nil, err
	}
	defer c.Remove(id)
	schedule := c.Entry(id).Schedule
	if every, ok := schedule.(cron.ConstantDelaySchedule); ok {
		return multiples{every.Delay}, nil
	}
	return schedule, nil
}

// multiples is "@every" with the same times on all instances.
type multiples struct{ of time.Duration }

func (m multiples) Next(t time.Time) time.Time { return t.Truncate(m.of).Add(m.of) }
