package lease

import (
	"slices"

	"github.com/interlock-go/lock/driver"
)

// release removes the claim's entry, or keeps it until Keep has passed.
func (e *edit) release(c *driver.Claim) driver.Answer {
	if stateOf(c).freeFailed.Load() && indexOf(e.Waiters, c.ID) >= 0 && e.yieldsToHolder(e.config.paceOf(c)) {
		return driver.Answer{Err: driver.ErrUnavailable}
	}
	e.voidLateWrite(stateOf(c))
	if i := indexOf(e.Holders, c.ID); i >= 0 {
		e.changed = true
		if holder := &e.Holders[i]; c.Keep > 0 && !holder.Revoked { // after Break others may have it
			holder.Released, holder.Until, holder.TTL = true, e.latest+ceilMillis(c.Keep), ceilMillis(c.Keep)
			return driver.Answer{State: driver.Granted, Left: c.Keep}
		}
		e.Holders = slices.Delete(e.Holders, i, i+1)
		return driver.Answer{State: driver.Gone}
	}
	if i := indexOf(e.Waiters, c.ID); i >= 0 {
		e.Waiters, e.changed = slices.Delete(e.Waiters, i, i+1), true
		return driver.Answer{State: driver.Gone}
	}
	// An entry that is missing early may have been removed by a write that a failover will lose.
	e.changed = e.changed || indexOf(e.expired, c.ID) >= 0 || stateOf(c).confirmed.Load() > e.earliest
	return driver.Answer{State: driver.Gone, Err: driver.ErrTaken}
}

// expiringReleases counts the releases of entries that have ended by themselves, or soon will.
func expiringReleases(claims []*driver.Claim) (n int) {
	for _, c := range claims {
		if c.Op != driver.Free || c.Keep > 0 {
			continue
		}
		if v := stateOf(c).last.Load(); v != nil {
			if i := indexOf(v.Holders, c.ID); i >= 0 && c.Sent.Sub(v.sent) > v.Holders[i].left(v.now.UnixMilli())*9/10 {
				n++
			}
		}
	}
	return n
}
