// Package robfigcron runs each period of a job of github.com/robfig/cron/v3 once, however many
// instances of a service there are.
//
// Give each job fixed times, such as "0 * * * *", and all instances the same time zone.
// "@every 1h" counts from the start of its instance, so each would have periods of its own.
package robfigcron

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/robfig/cron/v3"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/once"
)

// Add schedules fn as the job name. One instance runs it while the others wait, until the next
// period begins, to take over if it fails. End ctx before you wait for c.Stop.
//
//	id, err := Add(ctx, c, "0 * * * *", locks, "mail", sendMail)
func Add(ctx context.Context, c *cron.Cron, spec string, locks lock.Locker, name string, fn func(context.Context, once.Run) error) (cron.EntryID, error) {
	added := make(chan struct{})
	defer close(added)
	var id cron.EntryID
	id, err := c.AddFunc(spec, func() {
		<-added
		entry := c.Entry(id) // Prev is the time for which this run was scheduled
		if !entry.Valid() {
			return // removed meanwhile
		}
		err := once.Do(ctx, locks, name, entry.Prev, fn, lock.MaxWait(max(time.Until(entry.Next), time.Second)))
		if err != nil && !errors.Is(err, lock.ErrHeld) {
			slog.Error("the job failed", "job", name, "period", entry.Prev, "err", err)
		}
	})
	return id, err
}
