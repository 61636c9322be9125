package main

import (
	"context"
	"errors"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/cmd/interlock/internal/report"
	"github.com/interlock-go/lock/cmd/interlock/internal/supervise"
	"github.com/interlock-go/lock/driver"
)

// ticketSource resumes a lock for run --ticket, and detaches it again.
type ticketSource struct {
	*runOptions

	minTTL time.Duration
}

func (s *ticketSource) take(ctx context.Context, r *report.Reporter, l lock.Locker) (grant, error) {
	s.minTTL = l.Guarantees().MinTTL
	h, err := s.resume(ctx, r, l, s.ticket)
	return grant{handle: h}, err
}

func (s *ticketSource) giveBack(h *lock.Handle, _ supervise.Ending) (keptLock, error) {
	ctx, cancel := context.WithTimeout(context.Background(), releaseTimeout)
	defer cancel()
	_, err := h.Detach(ctx, s.minTTL) // a later expiry stays
	return keptLock{}, err
}

// ticketAdvice returns the end of the message about a lost step: what has become of its ticket.
func (o *runOptions) ticketAdvice(err error, end supervise.Ending) string {
	const valid = "; the ticket is still valid until its time in --for has passed"
	switch {
	case o.ticket == "":
		return ""
	case errors.Is(err, driver.ErrRevoked):
		return "; the ticket is stale"
	case isTaken(err): // the lock, or only its resume lock
		return "; the ticket is probably stale"
	case end.TimedOut:
		return valid
	}
	return valid + ": repeat the step with --wait, or release the ticket; with a longer --ttl a step outlasts a longer outage"
}

func isTaken(err error) bool {
	lost, ok := errors.AsType[*lock.LostError](err)
	return ok && lost.Cause == lock.CauseTaken
}
