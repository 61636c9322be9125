package lease

import (
	"slices"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/backoff"
)

// A record takes one compare-and-swap per round trip, and on some storage only one a second. These
// rules leave it to the holder whose entry ends first.

// renewalPause returns how long updates pause after a conflict, or 0 unless they are all renewals.
// Each holder that is more urgent gets the time of one attempt.
func renewalPause(updates []*update, attempt time.Duration) time.Duration {
	pause := maxRenewalPause
	for _, u := range updates {
		if u.conflicted == nil || u.patch != nil || !areRenewals(u.claims) {
			return 0
		}
		for _, c := range u.claims {
			ahead, left := u.conflicted.urgency(c)
			pause = min(pause, time.Duration(ahead)*attempt, left/10) // those ahead may be dead
		}
	}
	return pause/2 + backoff.Jitter(pause/2)
}

// maxRenewalPause leaves time for several attempts in one call.
const maxRenewalPause = 2 * time.Second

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

// yieldsToHolder reports whether a waiter must not write, because a holder has just become late.
// That holder may be dead or never renew, so the pause is too short to cost the waiter its place.
func (e *edit) yieldsToHolder(p pace) bool {
	var latest, ttl int64 // of several late holders only one counts, or the pauses would add up
	for i := range e.Holders {
		if late := e.lateness(&e.Holders[i]); late > latest {
			latest, ttl = late, e.Holders[i].TTL
		}
	}
	return latest > 0 && latest < min(p.waiterTTL.Milliseconds(), ttl)/3 && (!e.config.Patches || !e.base.acceptsPatches())
}

func (e *edit) hasLateHolder() bool {
	return slices.ContainsFunc(e.Holders, func(h Entry) bool { return e.lateness(&h) > 0 })
}
