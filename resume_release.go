package lock

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/interlock-go/lock/driver"
)

// Every process that resumes a ticket has the same claim, so a Free that arrives late could end
// the lock under the next one. A late Revoke is harmless: it keeps others out until the holder
// knows. So Release first revokes the claim. Once that is confirmed under the resume lock, no
// other process has the claim or can get it, and the Free may arrive at any time.

// sendResumed makes the attempt a for a resumed claim, unless that needs only a Free.
func (r *releaser) sendResumed(a *attempt) (made bool) {
	h := r.h
	h.mu.Lock()
	ended := h.ended
	h.mu.Unlock()
	switch {
	case r.revoked.Load() || errors.Is(ended, driver.ErrRevoked):
		return false
	case ended != ErrReleased || h.unused.Load() || !r.hasResumeLock(): //nolint:errorlint // only Release ends a Handle with it bare
		r.keepForTicket(a)
	default:
		go r.revokeAndFree(a)
	}
	return true
}

// hasResumeLock reports whether the resume lock still holds. If not, Release returns its loss.
func (r *releaser) hasResumeLock() bool {
	lost := r.h.resumeLockLoss(driver.Now())
	if lost != nil {
		r.h.takenBefore(lost)
	}
	return lost == nil
}

func (r *releaser) revokeAndFree(a *attempt) {
	h, sent := r.h, driver.Now()
	err := h.l.asideUntil(h.l.life, h.l.life, func(ctx context.Context) error { return h.revoke(ctx, a == &r.first) })
	if errors.Is(err, driver.ErrRevoked) { // by Break
		h.takenBefore(lostError(h.name, CauseTaken, err))
		err = nil
	}
	gone := errors.Is(err, driver.ErrTaken)
	switch {
	case err != nil && !gone:
		r.handleResult(&driver.Claim{Sent: sent, Answer: driver.Answer{Err: err}})
	case !r.hasResumeLock(): // even if the claim seems gone: another process may be renewing it
		r.keepForTicket(a)
	case gone:
		r.handleResult(&driver.Claim{Sent: sent, Answer: driver.Answer{State: driver.Gone, Err: err}})
	default:
		r.revoked.Store(true)
		r.send(canceledCtx, a)
	}
}

// revoke revokes the claim of h. It returns driver.ErrTaken if that is gone, and in the first
// attempt driver.ErrRevoked if somebody else has revoked it.
func (h *Handle) revoke(ctx context.Context, first bool) error {
	entries, err := h.l.detacher.Inspect(ctx, h.name)
	i := slices.IndexFunc(entries, func(e Entry) bool { return !e.Waits && strings.HasPrefix(e.ID, h.id) })
	switch {
	case err != nil:
		return err
	case i < 0:
		return driver.ErrTaken
	case entries[i].Lost && first:
		return driver.ErrRevoked
	}
	return h.l.detacher.Revoke(ctx, entries[i])
}
