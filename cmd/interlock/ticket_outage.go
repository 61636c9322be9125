package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
)

// A process that cannot reach the store for one TTL loses its Handle, because another may then
// use the ticket. The lock itself stays, so such a loss must not be taken for a stale ticket.

var errTicketOutage = fmt.Errorf("%w: not confirmed in time, so the lock may still be held: repeat the command", lock.ErrUnavailable)

// isStale reports whether err, of lock.Resume, says that the ticket's lock has ended.
func isStale(err error) bool {
	return errors.Is(err, lock.ErrLost) && !errors.Is(err, lock.ErrUnavailable)
}

// lostContact reports whether err is the loss of a resumed Handle, but not of its lock.
func lostContact(err error) bool {
	lost, ok := errors.AsType[*lock.LostError](err)
	return ok && (lost.Cause == lock.CauseExpired || lost.Cause == lock.CauseSessionEnded)
}

// useTicket resumes the ticket and calls use, which ends the Handle. After an outage it begins
// again, for as long as --wait allows.
func (o *ticketOptions) useTicket(ctx context.Context, r *reporter, l lock.Locker, ticket string, use func(*lock.Handle) error, opts ...lock.Option) error {
	for {
		h, err := o.resume(ctx, r, l, ticket, opts...)
		if err != nil {
			return err
		}
		err = use(h)
		if lostContact(err) {
			err = errTicketOutage
		}
		if !o.mayRetry(err) || ctx.Err() != nil {
			return err
		}
	}
}

// ticketAdvice returns the end of the message about a lost step: what has become of its ticket.
func (o *runOptions) ticketAdvice(err error, end ending) string {
	const valid = "; the ticket is still valid until its time in --for has passed"
	switch {
	case o.ticket == "":
		return ""
	case errors.Is(err, driver.ErrRevoked):
		return "; the ticket is stale"
	case isTaken(err): // the lock, or only its resume lock
		return "; the ticket is probably stale"
	case end.timedOut:
		return valid
	}
	return valid + ": repeat the step with --wait, or release the ticket; with a longer --ttl a step outlasts a longer outage"
}

func isTaken(err error) bool {
	lost, ok := errors.AsType[*lock.LostError](err)
	return ok && lost.Cause == lock.CauseTaken
}
