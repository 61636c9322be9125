package lock

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/interlock-go/lock/driver"
)

// A detachable lock is two locks at the store. The one with the user's name keeps others out,
// and has the same claim in every process. The resume lock is an ordinary lock whose name has
// the ID of that claim. Two rules make a ticket safe:
//
//   - A Handle of a detachable lock is trusted only while its resume lock is. So one process
//     works under a ticket at a time, and a dead one blocks the ticket for one TTL.
//   - A resumed claim gets a Free only after it was revoked under the resume lock: see
//     resume_release.go.

// resumeLockPrefix begins the name of a resume lock.
const resumeLockPrefix = "interlock-resume:"

// Resume returns a Handle of the lock for which [Handle.Detach] returned the ticket, in this
// process or another. It has the same fencing token, and is renewed like any other, but the
// lock's expiry is never brought forward. Only Release and Break free the lock: after Close or
// the end of the process it stays until it expires, and the ticket can be used again.
//
// The same holds if the Handle is lost because the store was unavailable for its TTL. The work
// must stop however much time the lock has left, since another process may now use the ticket.
//
// One Handle of a ticket is held at a time. While there is another, Resume returns ErrHeld, or
// waits if [MaxWait] is set. A process that dies blocks the ticket for its TTL. Since the token
// does not change, fencing cannot tell two users of one ticket apart.
//
// Resume returns ErrLost if the lock was released or broken, or has expired; a later holder is
// not affected. It returns ErrInvalid for a ticket that is damaged, or is for another kind of
// store or another prefix. l may be a wrapper with a method Unwrap() Locker.
func Resume(ctx context.Context, l Locker, ticket string, opts ...Option) (*Handle, error) {
	ticket = trimTicket(ticket)
	t, err := parseTicket(ticket)
	if err != nil {
		return nil, fmt.Errorf("resume: %w", err)
	}
	if lazy, ok := unwrap(l).(*lazyLocker); ok {
		return lazy.enter(ctx, "resume", t.name, opts, func(o *locker) takeFunc { return o.resumer(t, ticket) })
	}
	o, err := innermost(l)
	if err != nil {
		return nil, fmt.Errorf("resume %.64q: %w", t.name, err)
	}
	return o.enter(ctx, "resume", t.name, opts, o.resumer(t, ticket))
}

// resumer returns the part of Resume that needs the store.
func (l *locker) resumer(t *ticket, text string) takeFunc {
	return func(ctx context.Context, _ string, s *settings) (*Handle, error) {
		if err := t.checkStore(l.traits.Guarantees, l.detacher); err != nil {
			return nil, err
		}
		h, err := l.resume(ctx, t, text, *s)
		if ctx.Err() == nil && errors.Is(err, ErrLost) && t.address != 0 && l.setup.address != 0 && t.address != l.setup.address {
			err = fmt.Errorf("%w; the ticket was made with another host or path in the URL: check that this is the same store", err)
		}
		return h, err
	}
}

func (l *locker) resume(ctx context.Context, t *ticket, text string, s settings) (*Handle, error) {
	s.detachable, s.ticket, s.others, s.minHold = true, text, 0, 0
	h := l.newHandle(ctx, t.name, t.id, &s)
	if h == nil {
		return nil, ErrClosed
	}
	h.token = t.token
	err := h.takeResumeLock(ctx, s.maxWait > 0)
	if err == nil {
		err = h.find(ctx)
	}
	if err == nil {
		return h, nil
	}
	if ctx.Err() == nil && errors.Is(err, ErrUnavailable) && errors.Is(err, ErrLost) {
		err = errRanOut // only the resume lock was lost, so the ticket must not look stale
	}
	// This frees the resume lock, and the lock itself only if it was revoked.
	a, _ := h.ensureReleaser(stateReleasing).start(canceledCtx)
	if !errors.Is(err, ErrUnavailable) {
		if unconfirmed := h.awaitRelease(ctx, a); unconfirmed != nil && !errors.Is(unconfirmed, ErrLost) {
			return nil, unconfirmed
		}
	}
	return nil, err
}

// find has the store look up the claim of a resumed Handle, and makes that a held lock.
func (h *Handle) find(ctx context.Context) error {
	c, err := h.ask(ctx, h.l.detacher.Resume, h.ttl)
	if c == nil {
		return err
	}
	h.data = c.Data
	if err != nil {
		h.mu.Lock()
		h.ended = err
		h.mu.Unlock()
		return err
	}
	return h.activate(h.proven(c), driver.Now())
}

// takeResumeLock takes the resume lock of h, which is not held yet. The claim must be confirmed
// afterwards, since an earlier holder of the resume lock may have freed it.
func (h *Handle) takeResumeLock(ctx context.Context, wait bool) error {
	s := &settings{ttl: h.ttl, grace: h.grace, owner: h.owner, maxWait: h.maxWait, resumeLockOf: h}
	var r *Handle
	var err error
	if wait {
		r, err = h.l.await(ctx, resumeLockPrefix+h.id, s)
	} else {
		r, err = h.l.contend(ctx, resumeLockPrefix+h.id, s, nil, errNoAnswer)
	}
	if held, ok := errors.AsType[*HeldError](err); ok {
		held.Name = h.name
		return fmt.Errorf("the ticket is in use: %w", err)
	}
	h.resumeLock.Store(r)
	return err
}

// resumeLockLoss returns why the resume lock of h was lost, or nil.
func (h *Handle) resumeLockLoss(now driver.Instant) *LostError {
	r := h.resumeLock.Load()
	if r == nil {
		return nil
	}
	lost, ok := errors.AsType[*LostError](r.errAt(now))
	if !ok {
		return nil
	}
	return &LostError{Name: h.name, Cause: lost.Cause} // without its Err: h itself was not revoked
}

// freeRevoked frees a detachable lock that Break has revoked, unless a process works under it.
// Otherwise it would stay until its expiry, for a holder that does not exist.
func (l *locker) freeRevoked(ctx context.Context, e Entry) error {
	t := &ticket{id: e.ID[:idLen], name: e.Name}
	h, err := l.resume(ctx, t, t.encode(), settings{ttl: l.setup.ttl, grace: l.setup.grace, owner: l.setup.owner})
	switch {
	case err == nil:
		h.giveUp()
		return fmt.Errorf("%w: the store has lost the revocation", ErrUnavailable)
	case errors.Is(err, ErrLost), errors.Is(err, ErrHeld):
		return nil
	}
	return fmt.Errorf("revoked, but not freed: %w", err)
}

func isResumeLock(name string) bool {
	id, ok := strings.CutPrefix(name, resumeLockPrefix)
	return ok && len(id) == idLen && isDetachable(id)
}
