package lease

import (
	"cmp"
	"context"
	"time"

	"github.com/interlock-go/lock/driver"
)

type renewalKey struct{}

// WithRenewal returns a context for which [IsRenewal] is true.
func WithRenewal(ctx context.Context) context.Context {
	return context.WithValue(ctx, renewalKey{}, true)
}

// IsRenewal reports whether a call of a [Backend] serves renewals, which should not queue behind others.
func IsRenewal(ctx context.Context) bool { return ctx.Value(renewalKey{}) != nil }

func (e *edit) renew(c *driver.Claim) driver.Answer {
	switch i := indexOf(e.Holders, c.ID); {
	case i < 0 || e.Holders[i].Released:
		return driver.Answer{State: driver.Gone, Err: driver.ErrTaken}
	case e.Holders[i].Revoked:
		return driver.Answer{State: driver.Gone, Err: driver.ErrRevoked}
	case min(e.Holders[i].Until, stateOf(c).confirmed.Load()) >= e.latestAt(c.Sent)+ceilMillis(c.TTL):
		// A later renewal has done the work. Another write would only conflict with the next.
		return driver.Answer{State: driver.Granted, Token: e.Holders[i].Token, Slot: e.Holders[i].Slot}
	default:
		e.Holders[i].Granted = cmp.Or(e.Holders[i].Granted, stateOf(c).granted.Load())
		return e.extend(&e.Holders[i], c.TTL)
	}
}

// extend never shortens the time that is left: the request may be old.
func (e *edit) extend(holder *Entry, ttl time.Duration) driver.Answer {
	if until := e.latest + ceilMillis(ttl); until > holder.Until {
		holder.Until, holder.TTL = until, ceilMillis(ttl)
	}
	e.changed = true
	return driver.Answer{State: driver.Granted, Token: holder.Token, Slot: holder.Slot, From: e.from}
}
