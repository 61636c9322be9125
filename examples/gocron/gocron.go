// Package gocron runs each period of a job of github.com/go-co-op/gocron/v2 once, however many
// instances of a service there are.
//
// gocron does not tell a job for which time it was scheduled, so the periods are those of
// [time.Time.Truncate]: a period of 24 hours begins at midnight UTC. Schedule the job at least
// once in each, best in UTC. If you schedule it more often, the later runs retry a period that failed.
package gocron

import (
	"context"
	"errors"
	"time"

	"github.com/go-co-op/gocron/v2"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/once"
)

// early is how long before the start of a period a run counts for it. A timer fires early
// by the clock if that was set back.
const early = 50 * time.Millisecond

// Task runs fn as the job name. One instance runs it while the others wait, for up to one
// period, to take over if it fails. Only the job's AfterJobRunsWithError gets errors.
//
//	s.NewJob(gocron.CronJob("0 * * * *", false), Task(locks, "mail", time.Hour, sendMail))
func Task(locks lock.Locker, name string, period time.Duration, fn func(context.Context, once.Run) error) gocron.Task {
	return gocron.NewTask(func(ctx context.Context) error {
		err := once.Do(ctx, locks, name, time.Now().Add(early).Truncate(period), fn, lock.MaxWait(period))
		if errors.Is(err, lock.ErrHeld) {
			return nil // another instance is still running the job
		}
		return err
	})
}
