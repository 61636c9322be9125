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
	// granted is the Granted of the claim's entry, which a process that does not know the field drops.
	granted atomic.Int64
	// freeFailed says that a Free has failed, so that it is now repeated in the background.
	freeFailed atomic.Bool

	// Only Take writes these.
	wrote    bool             // the record may have an entry of the claim
	inDoubt  *view            // an unanswered write to this version may still arrive
	ahead    int              // waiters before this one
	advanced driver.Instant   // when ahead last changed
	admitted map[string]int64 // when it first saw that a waiter's turn had come, by ID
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

// Confirmed returns the Until of a holder's entry in the last write that the storage has confirmed.
func Confirmed(c *driver.Claim) int64 { return stateOf(c).confirmed.Load() }

// voidLateWrite forces a write if the claim's unanswered one could still apply.
func (e *edit) voidLateWrite(state *claimState) {
	switch v := state.inDoubt; {
	case v == nil:
	case v.Epoch != 0 && v.Epoch == e.Epoch:
		e.Epoch, e.changed = newEpoch(), true
	case v.version == e.base.version:
		e.changed = true
	}
}

// cachedView returns a version that saves a holder the read before its write, or nil. It is of use to
// a lone holder, or for a patch. If it is outdated, the write fails as a conflict.
func cachedView(c *driver.Claim, now driver.Instant, mayPatch bool) *view {
	v := stateOf(c).last.Load()
	if c.Op == driver.Take || v == nil {
		return nil
	}
	i := indexOf(v.Holders, c.ID)
	if usable := v.isLone(c) || mayPatch && v.acceptsPatches(); i < 0 || !usable {
		return nil
	}
	if now.Sub(v.sent) > min(c.TTL, v.Holders[i].left(v.now.UnixMilli()))/2 {
		return nil // the storage's clock may have moved
	}
	return v
}

// isLone reports whether the claim has the record to itself.
func (v *view) isLone(c *driver.Claim) bool {
	return !v.patched && len(v.Holders) == 1 && len(v.Waiters) == 0 && v.Holders[0].ID == c.ID
}

// fail answers a claim whose call failed.
func fail(c *driver.Claim, err error) {
	c.Answer = driver.Answer{Err: err}
	if c.Op == driver.Free {
		stateOf(c).freeFailed.Store(true)
	}
	if c.Op == driver.Take && !stateOf(c).wrote {
		c.State = driver.Gone
	}
}
