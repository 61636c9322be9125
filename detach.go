package lock

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/backoff"
)

// Detachable allows [Handle.Detach], by which the lock outlives this process. It costs two more
// requests.
//
// The acquisition fails with ErrUnsupported, before anything is sent, if the lock is not
// exclusive or Guarantees.Detach is false: on Postgres and MySQL without a table, ZooKeeper and
// files, a lock ends with its session or process.
func Detachable() Option {
	return option(func(s *settings) error { s.detachable = true; return nil })
}

func errNoDetach(g Guarantees) error {
	if isPair(g) {
		return errTicketInMove
	}
	return unsupported(g, "cannot keep a lock after its process has ended")
}

// errDetached is why a Handle has ended after Detach.
var errDetached = fmt.Errorf("%w: detached from this Handle", ErrReleased)

// Detach ends the Handle but not the lock, which lasts for at least d from now without any
// process. It returns a ticket, with which any process can [Resume] the lock, and then
// release it or detach it again. The lock must have been acquired with [Detachable], or resumed.
//
// The ticket is one word of letters, digits, '_' and '-'. It has the lock's name and fencing
// token, and no credentials. A lock's ticket is always the same.
//
// d has the limits of a TTL. It never shortens the time that the lock has left. MinHold and
// MaxHold belong to the Handle, and end with it.
//
// After ErrInvalid the Handle is unchanged. Otherwise it has ended: its Context has the cause
// ErrReleased, and Release does nothing. Detach retries while the store is unavailable, until
// ctx ends or Deadline has passed. If it fails, a lock that was acquired is released, and one
// that was resumed stays until its earlier expiry at least.
//
// Call Detach when the work has stopped, even after a loss. It then returns ErrLost, and frees a
// lock that [Break] has revoked.
func (h *Handle) Detach(ctx context.Context, d time.Duration) (ticket string, err error) {
	if h == nil || h.l == nil {
		return "", ErrReleased
	}
	if err := h.detach(ctx, d); err != nil {
		return "", h.l.wrap("detach", h.name, err)
	}
	return h.ticketText(), nil
}

func (h *Handle) detach(ctx context.Context, d time.Duration) error {
	switch {
	case ctx == nil:
		return fmt.Errorf("%w: nil Context", ErrInvalid)
	case !h.detachable:
		return fmt.Errorf("%w: the lock was acquired without the option Detachable", ErrInvalid)
	}
	if err := (&settings{ttl: d, grace: h.grace}).check(&h.l.traits); err != nil {
		return err
	}
	ctx, cancel := outlastDetach(ctx)
	defer cancel()
	r, a, err := h.beginDetach()
	if errors.Is(err, ErrLost) {
		_ = h.Release(ctx) // the work is over; after a loss this frees a resumed lock only if it was revoked
	}
	if err != nil {
		return err
	}
	if err = h.sendDetach(ctx, d, r.trust); err == nil {
		r.keepForTicket(a)
	} else {
		if errors.Is(err, ErrLost) {
			h.takenBefore(err)
		}
		r.send(canceledCtx, a)
	}
	if !errors.Is(err, ErrUnavailable) {
		_ = h.Release(ctx) // waits for the resume lock, so that the ticket can be used at once
	}
	return err
}

// outlastDetach returns ctx, unless Detach itself ends that: it may come from the Handle, as
// in a function of Do.
func outlastDetach(ctx context.Context) (context.Context, context.CancelFunc) {
	lasting, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() {
		if cause := context.Cause(ctx); !errors.Is(cause, errDetached) && !errors.Is(ctx.Err(), context.DeadlineExceeded) {
			cancel(cause)
		}
	})
	if end, ok := ctx.Deadline(); ok {
		limited, release := context.WithDeadline(lasting, end)
		return limited, func() { stop(); release(); cancel(nil) }
	}
	return lasting, func() { stop(); cancel(nil) }
}

// beginDetach ends the Handle, and returns an attempt of its cleanup that counts as under way.
// So a concurrent Release or Close waits for the outcome, and frees nothing.
func (h *Handle) beginDetach() (*releaser, *attempt, error) {
	h.Err() // a lock that ran out is lost
	h.mu.Lock()
	if ended := h.ended; ended != nil {
		h.mu.Unlock()
		return nil, nil, ended
	}
	r := newReleaser(h, stateReleasing)
	a := r.newAttempt()
	h.releaser = r
	h.end(errDetached)
	h.mu.Unlock()
	h.observe(EventHold, h.began, nil)
	return r, a, nil
}

// sendDetach asks the store until it answers, or the given end of trust.
func (h *Handle) sendDetach(ctx context.Context, d time.Duration, trust driver.Instant) error {
	pause := backoff.Exponential{Min: 50 * time.Millisecond, Max: time.Second}
	for {
		_, err := h.ask(ctx, h.l.detacher.Detach, d)
		if !errors.Is(err, ErrUnavailable) || h.l.isOver(ctx) || trust.Reached(driver.Now()) {
			return err
		}
		h.l.sleep(ctx, pause.Next()) // if ctx ends, the next attempt says so
	}
}

// ask makes one call of a driver.Detacher. It returns the claim if that is Granted or Gone.
func (h *Handle) ask(ctx context.Context, call func(context.Context, *driver.Claim), ttl time.Duration) (*driver.Claim, error) {
	c := h.claim(driver.Renew, ttl)
	c.Sent, c.Lost = driver.Now(), h.taken
	err := h.l.aside(ctx, func(ctx context.Context) error {
		if call(ctx, &c); c.State == driver.Granted || c.State == driver.Gone {
			return nil
		}
		return unanswered(&c)
	})
	switch {
	case err != nil:
		return nil, err
	case c.State == driver.Gone && errors.Is(c.Err, driver.ErrRevoked) && h.resumeLockLoss(driver.Now()) != nil:
		return &c, lostError(h.name, CauseTaken, nil) // another process may have resumed it first, so it must get no Free
	case c.State == driver.Gone:
		return &c, lostError(h.name, CauseTaken, c.Err)
	}
	return &c, nil
}

func (h *Handle) ticketText() string {
	if h.ticket != "" {
		return h.ticket
	}
	l := h.l
	t := ticket{namespace: namespaceOf(l.detacher), address: l.setup.address, token: h.token, id: h.id, backend: l.traits.Backend, name: h.name}
	return t.encode()
}
