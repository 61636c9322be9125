package lease

import (
	"sync/atomic"

	"github.com/interlock-go/lock/driver"
)

// claimState is the Data of a claim.
type claimState struct {
	// last is the version that the claim saw or wrote last.
	last atomic.Pointer[view]
	// confirmed is the Until of the claim's entry in a write that the storage has confirmed.
	confirmed atomic.Int64

	// Only Take writes these.
	wrote    bool           // the record may have an entry of the claim
	inDoubt  *view          // an unanswered write to this version may still arrive
	ahead    int            // waiters before this one
	advanced driver.Instant // when ahead last changed
}

func stateOf(c *driver.Claim) *claimState {
	if state, ok := c.Data.(*claimState); ok {
		return state
	}
	state := new(claimState)
	if c.Op == driver.Take {
		c.Data = state
	}
	return state
}

// voidLateWrite forces a write if the claim's unanswered one could still apply.
func (e *edit) voidLateWrite(state *claimState) {
	if state.inDoubt != nil && state.inDoubt.version == e.base.version {
		e.changed = true
	}
}

// cachedView returns a version that saves a lone holder the read before its write, or nil.
// If the record has changed since, the write fails as a conflict.
func cachedView(c *driver.Claim, now driver.Instant) *view {
	v := stateOf(c).last.Load()
	if c.Op == driver.Take || v == nil || len(v.Holders) != 1 || len(v.Waiters) != 0 || v.Holders[0].ID != c.ID {
		return nil
	}
	if now.Sub(v.sent) > min(c.TTL, v.Holders[0].left(v.now.UnixMilli()))/2 {
		return nil // the storage's clock may have moved
	}
	return v
}

// fail answers a claim whose call failed.
func fail(c *driver.Claim, err error) {
	c.Answer = driver.Answer{Err: err}
	if c.Op == driver.Take && !stateOf(c).wrote {
		c.State = driver.Gone
	}
}
