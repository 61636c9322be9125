// Package gocron runs each period of a job of github.com/go-co-op/gocron/v2 once, however many
// instances of a service there are.
//
// The job starts at the times of [once.Cron], not at gocron's own, which skip a time such as 02:30
// when the clocks go forward.
package gocron

import (
	"context"
	"log/slog"
	"strings"
	"time"

	"github.com/go-co-op/gocron/v2"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/once"
)

// Job returns the arguments of NewJob that schedule fn as the job name. One instance runs it while
// the others wait, until the next period begins, to take over if it fails. opts are those of
// [once.Do], such as [once.Lock], [once.StartWithin] or another [lock.MaxWait].
//
// spec is a cron expression that [once.Cron] accepts, or "@every 6h" for the times of [once.Every].
// An expression without CRON_TZ is in the zone of gocron.WithLocation. NewJob refuses a bad spec.
//
// Every error of a run goes to slog's default logger, and to the job's AfterJobRunsWithError. It is
// lock.ErrHeld if the wait ended before the period had succeeded.
//
//	job, err := s.NewJob(Job("CRON_TZ=Europe/Berlin 30 2 * * *", locks, "mail", sendMail))
func Job(spec string, locks lock.Locker, name string, fn func(context.Context, once.Run) error, opts ...lock.Option) (gocron.JobDefinition, gocron.Task, gocron.JobOption) {
	p := new(periods)
	task := gocron.NewTask(func(ctx context.Context) error {
		wait := lock.MaxWait(time.Until(p.Next(time.Now().Add(time.Second)))) // the start may be early
		err := once.Do(ctx, locks, name, time.Time{}, fn, append([]lock.Option{p.schedule, wait}, opts...)...)
		if err != nil { // gocron drops it, unless the job has a listener
			slog.Error("the job failed", "job", name, "err", err)
		}
		return err
	})
	return gocron.CronJob(spec, false), task, gocron.WithCronImplementation(p)
}

// periods is a gocron.Cron that starts a job at the beginning of each period.
type periods struct{ schedule once.ScheduleOption }

// IsValid also sets the schedule, as gocron expects.
func (p *periods) IsValid(spec string, zone *time.Location, now time.Time) error {
	if every, ok := strings.CutPrefix(spec, "@every "); ok {
		spec = every
	} else if zone != time.Local && !strings.Contains(spec, "=") { //nolint:gosmopolitan // the default, whose name once.Cron cannot use
		spec = "CRON_TZ=" + zone.String() + " " + spec
	}
	p.schedule = once.Cron(spec)
	_, err := once.Next(p.schedule, now)
	return err
}

// Next keeps the offset of t, because gocron skips a time at which the clock reads the same as at t.
func (p *periods) Next(t time.Time) time.Time {
	next, _ := once.Next(p.schedule, t) // IsValid has checked the schedule
	return next.In(time.FixedZone(t.Zone()))
}
