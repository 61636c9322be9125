package lock

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/contract"
)

// minTrust is the least trust with which a grant is returned without a renewal, unless a
// sixth of the TTL is less.
const minTrust = 100 * time.Millisecond

// verify returns nil if the store's answer is a grant that can be trusted. acq.h is then held.
func (l *locker) verify(ctx context.Context, acq *acquisition) error {
	switch c := &acq.Claim; {
	case c.State == driver.Granted:
		return l.grant(ctx, acq)
	case isHeld(c):
		return heldBy(c)
	default:
		return unanswered(c)
	}
}

// grant turns a granted claim into a held lock. If the grant proves too little of the TTL, the lock
// is renewed first.
func (l *locker) grant(ctx context.Context, acq *acquisition) error {
	h := acq.h
	c := &acq.Claim
	h.data = c.Data
	h.slot = int32(c.Slot)
	if err := h.setToken(c); err != nil {
		return err
	}
	if h.settings.Detachable {
		switch err := h.takeResumeLock(ctx, false); {
		case errors.Is(err, ErrHeld): // Break is freeing the lock
			return errGrantExpired
		case err != nil:
			return err
		}
		return h.renewFirst(ctx, h.proven(c), driver.Now())
	}

	p := h.proven(c)
	now := driver.Now()
	// A store that needs several requests can outlast the previous holder within one call.
	waitedInCall := c.Queue && now.Sub(c.Sent) > h.ttl/3 && !c.From.IsZero()
	needsRecentProof := acq.waited || waitedInCall || h.settings.NoRenew

	shortTTL := p.ttl < h.ttl
	outdated := needsRecentProof && l.isOutdated(c, p, now)
	expiresSoon := p.until.Left(now) < min(h.ttl/6, minTrust)
	if shortTTL || outdated || expiresSoon {
		return h.renewFirst(ctx, p, now)
	}
	return h.activate(p, now)
}

// setToken sets the fencing token of an exclusive lock to the store's token plus TokenBase. It fails
// if the caller requires a token and the store issued none.
func (h *Handle) setToken(c *driver.Claim) error {
	base := h.l.setup.TokenBase
	if c.Token > 0 && c.Others == 0 {
		h.token = Token(c.Token + base)
	}
	missing := c.Fenced && h.token == 0
	switch {
	case h.token < 0:
		return fmt.Errorf("%w: token %d plus TokenBase %d overflows int64", ErrInvalid, c.Token, base)
	case c.Token < 0 || missing:
		return fmt.Errorf("%w: %s granted the lock without a token", ErrNoToken, h.l.traits.Backend)
	}
	return nil
}

// isOutdated reports whether the proof of a grant is old, and a renewal would bring a newer one.
func (l *locker) isOutdated(c *driver.Claim, p proof, now driver.Instant) bool {
	if now.Sub(p.from) <= p.ttl/8 {
		return false
	}
	lagging, ok := l.store.(contract.Lagging)
	return !ok || lagging.CanProveMore(c)
}

// renewFirst renews a granted lock for its full TTL, and then activates it. It refuses a grant that
// may already have expired at the store.
func (h *Handle) renewFirst(ctx context.Context, p proof, now driver.Instant) error {
	if p.until.Add(h.settings.Grace).Reached(now) {
		// A renewal would prove nothing: a second process may have held the lock since, and a late
		// copy of our request may then have taken it again, with a different token.
		return errGrantExpired
	}
	p, err := h.confirm(ctx, h.ttl)
	switch {
	case errors.Is(err, ErrLost):
		return errGrantExpired
	case err != nil:
		return err
	}
	return h.activate(p, driver.Now())
}

// errGrantExpired says that a grant expired or was lost before Acquire could return it.
var errGrantExpired = fmt.Errorf("%w: lease expired before the reply arrived: if this repeats, use a longer TTL", ErrUnavailable)

// activate marks the lock as held until p.until, and schedules its first renewal.
func (h *Handle) activate(p proof, now driver.Instant) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	switch {
	case h.ended != nil: // the store reported the loss before the grant arrived
		return fmt.Errorf("%w: %w", ErrUnavailable, h.ended)
	case p.until.Reached(now):
		return errGrantExpired
	}
	h.began = now
	if h.eventCtx != nil {
		h.granted = time.Now()
	}
	h.asked = now // not the send time: the store may have started the TTL only when it answered
	h.trust = p.until
	if h.settings.MaxHold > 0 && !h.settings.DeferMaxHold {
		h.limit = now.Add(h.settings.MaxHold)
	}
	h.renewAt = h.nextRenewalLocked(p, true)
	if !h.planLocked(now) {
		h.began = driver.Instant{}
		return ErrClosed // Close no longer waits for this lock
	}
	return nil
}
