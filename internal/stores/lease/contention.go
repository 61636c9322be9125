package lease

import (
	"context"
	"slices"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/backoff"
)

// A record takes one compare-and-swap per round trip, and on some storage only one a second. These
// rules leave it to the holder whose entry ends first.

// renewalPause returns how long updates pause after a conflict, or 0 unless they are all renewals.
// Each holder that is more urgent gets one round trip, which is half an attempt.
func renewalPause(updates []*update, attempt time.Duration) time.Duration {
	pause := maxRenewalPause
	for _, u := range updates {
		if u.conflicted == nil || u.patch != nil || !areRenewals(u.claims) {
			return 0
		}
		for _, c := range u.claims {
			ahead, left := u.conflicted.urgency(c)
			pause = min(pause, time.Duration(max(ahead-eagerRenewals, 0))*attempt/2, left/10) // those ahead may be dead
		}
	}
	return pause/2 + backoff.Jitter(pause/2)
}

const (
	maxRenewalPause = 2 * time.Second // leaves time for several attempts in one call
	eagerRenewals   = 6               // the most urgent do not pause, so that the record is never idle
)

// isTooLateToRenew reports whether ctx may end during another attempt of renewals. A renewal that is
// applied but not confirmed gains no trust, and hides from the fellow holders that it is urgent.
func isTooLateToRenew(ctx context.Context, updates []*update, attempt time.Duration) bool {
	deadline, ok := ctx.Deadline()
	return ok && time.Until(deadline) < attempt*3/2 &&
		!slices.ContainsFunc(updates, func(u *update) bool { return !u.hasManyHolders() || !areRenewals(u.claims) })
}

// urgency returns how many holders must renew before c, and the time that c has left.
func (v *view) urgency(c *driver.Claim) (ahead int, left time.Duration) {
	own := indexOf(v.Holders, c.ID)
	if own < 0 {
		return 0, 0
	}
	until, now := v.Holders[own].Until, v.now.UnixMilli()
	for i := range v.Holders {
		h := &v.Holders[i]
		isDue := !h.Released && h.Until-now < h.TTL*9/10
		if isDue && (h.Until < until || h.Until == until && i < own) {
			ahead++
		}
	}
	return ahead, v.Holders[own].left(now)
}

// lateness returns the milliseconds since half of a holder's TTL has passed without a renewal.
// It is not positive for a holder that is on time.
func (e *edit) lateness(holder *Entry) int64 {
	if holder.Released {
		return 0
	}
	return holder.TTL/2 - (holder.Until - e.latest)
}

// latestHolder returns the lateness and the TTL of the holder that is latest, or 0 if none is late.
// Others pause only for that one, or the pauses would add up.
func (e *edit) latestHolder() (late, ttl int64) {
	for i := range e.Holders {
		if l := e.lateness(&e.Holders[i]); l > late {
			late, ttl = l, e.Holders[i].TTL
		}
	}
	return late, ttl
}

// yieldsToHolder reports whether a waiter must not write, because a holder has just become late.
// That holder may be dead or never renew, so the pause is too short to cost the waiter its place.
func (e *edit) yieldsToHolder(p pace) bool {
	late, ttl := e.latestHolder()
	return late > 0 && late < min(p.waiterTTL.Milliseconds(), ttl)/3 && (!e.config.Patches || !e.base.acceptsPatches())
}

func (e *edit) hasLateHolder() bool {
	late, _ := e.latestHolder()
	return late > 0
}

// maxFellowPause is one tick of the coarsest clock, and three round trips to another continent.
const maxFellowPause = time.Second

// yieldsToFellow reports whether u must not write yet. A holder can lose every conflict, by chance
// or because it is further away. So its fellows all pause at the same two times on the storage's
// clock, until it has renewed. It may be dead: the pauses are short, and spare a rare acquisition.
func (s *Store) yieldsToFellow(u *update) bool {
	e := u.edit
	if e == nil || u.done || s.config.Patches || !u.hasManyHolders() {
		return false
	}
	late, ttl := e.latestHolder()
	start, length := ttl/20, min(ttl/30, maxFellowPause.Milliseconds())
	if second := ttl / 8; late >= second {
		start = second
	}
	if late < start || late >= start+length {
		return false
	}
	yields := false
	for _, c := range u.claims {
		if own := indexOf(e.base.Holders, c.ID); own >= 0 && e.lateness(&e.base.Holders[own]) >= start {
			return false
		}
		yields = yields || c.Op == driver.Renew || c.Op == driver.Take && (u.conflicted != nil || s.groups.isBusy())
	}
	if yields && u.yieldsUntil.IsZero() {
		u.yieldsUntil = e.from.Add(time.Duration(length) * time.Millisecond)
	}
	return yields && !u.yieldsUntil.Reached(e.from)
}
