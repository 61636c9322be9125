// Package gocron runs each period of a job of github.com/go-co-op/gocron/v2 once, however many
// instances of a service there are.
//
// gocron does not tell a job for which time it was scheduled, so the periods are those of
// [once.Every]: a period of 24 hours begins at midnight UTC. Schedule the job at least once in
// each, best in UTC. If you schedule it more often, the later runs retry a period that failed.
// [once.StartWithin] counts from the beginning of the period, not from gocron's time.
package gocron

import (
	"context"
	"log/slog"
	"time"

	"github.com/go-co-op/gocron/v2"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/once"
)

// Task runs fn as the job name. One instance runs it while the others wait, for up to one
// period, to take over if it fails. opts are those of [once.Do], such as [once.Lock],
// [once.StartWithin] or another [lock.MaxWait].
//
// Every error goes to slog's default logger, and to the job's AfterJobRunsWithError. It is
// lock.ErrHeld if the wait ended before the period had succeeded.
//
//	s.NewJob(gocron.CronJob("0 * * * *", false), Task(locks, "mail", time.Hour, sendMail))
func Task(locks lock.Locker, name string, period time.Duration, fn func(context.Context, once.Run) error, opts ...lock.Option) gocron.Task {
	opts = append([]lock.Option{once.Every(period), lock.MaxWait(period)}, opts...)
	return gocron.NewTask(func(ctx context.Context) error {
		err := once.Do(ctx, locks, name, time.Time{}, fn, opts...)
		if err != nil { // gocron drops it, unless the job has a listener
			slog.Error("the job failed", "job", name, "err", err)
		}
		return err
	})
}
