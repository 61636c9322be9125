package lease

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/backoff"
	"github.com/interlock-go/lock/internal/storekit/slot"
)

// A steady stream of patches would make every compare-and-swap fail. These rules leave room for
// the edits that are no patch, and for release 48d3c97, which drops the epoch and makes no patches.
const (
	// olderWriterHold is how long a record accepts no patches after a write without an epoch.
	olderWriterHold = 30 * time.Second
	// swapHold is the same, for an edit whose compare-and-swap has failed repeatedly.
	swapHold = time.Second

	// The patches of a busy record pause at the start of each gapPeriod of the storage's
	// clock, so that an older release can make its first write.
	gapPeriod      = 4 * time.Second
	minGap, maxGap = 40 * time.Millisecond, 400 * time.Millisecond
	busyHolders    = 4 // written separately within eight round trips
)

const (
	maxPatches = 4 // in one Write
	contended  = 2 // the first attempt that follows a real conflict for certain
)

func newEpoch() int64 { return 1 + rand.Int64N(1<<53-1) }

func epochText(epoch int64) string { return fmt.Sprintf(`"epoch":%d,`, epoch) }

// choosePatches decides how each edit is written. A patch takes a call of its own, so a batch has
// only a few, and only after a conflict.
func (s *Store) choosePatches(ctx context.Context, updates []*update, attempt int) {
	left, roundTrip := maxPatches, s.reads.Min()
	if attempt == 0 && len(updates) > 1 {
		left = 0
	}
	var gap time.Duration
	for _, u := range updates {
		u.patch, u.holdsPatches = nil, false
		e := u.edit
		if isLone := len(u.claims) == 1 && attempt == 0 && e.base.isLone(u.claims[0]); left > 0 && !isLone && e.base.acceptsPatches() {
			if u.patch = e.patch(u.claims); u.patch == nil && attempt >= contended {
				u.patch, u.holdsPatches = e.holdPatches(roundTrip), true
			}
		}
		if u.patch == nil {
			if !u.isJob {
				e.startEpoch()
			}
			continue
		}
		left--
		gap = max(gap, e.gapLeft(roundTrip))
	}
	if gap > 0 && !slices.ContainsFunc(updates, func(u *update) bool { return u.renewsLate(gap) }) {
		backoff.Sleep(ctx, gap)
	}
}

// renewsLate reports whether the update renews a lock that would have less than half its TTL left after a pause.
func (u *update) renewsLate(pause time.Duration) bool {
	return slices.ContainsFunc(u.claims, func(c *driver.Claim) bool {
		held := u.edit.base.find(c.ID)
		return c.Op == driver.Renew && held != nil && held.left(u.edit.latest)-pause < c.TTL/2
	})
}

// startEpoch prepares the edit for a compare-and-swap.
func (e *edit) startEpoch() {
	switch {
	case e.base.Epoch == 0 && e.base.Seq > 0:
		e.PatchFrom = e.latest + olderWriterHold.Milliseconds()
	case e.PatchFrom <= e.earliest:
		e.PatchFrom = 0
	}
	e.Epoch, e.Freed = newEpoch(), nil
	if others, _ := e.commonOthers(); slot.Is(others) {
		e.Freed = []Freed{}
	}
}

// acceptsPatches is false for an empty record, which does not show the Others of its epoch.
func (v *view) acceptsPatches() bool {
	_, ok := v.commonOthers()
	return ok && v.Epoch != 0 && v.PatchFrom == 0 && (v.data == "" || v.data == v.encode())
}

// holdPatches returns a patch that only makes the record refuse further ones for a while.
func (e *edit) holdPatches(roundTrip time.Duration) *Patch {
	p := new(Patch)
	until := e.latest + ceilMillis(swapHold+8*roundTrip)
	p.mustReplace(epochText(e.base.Epoch), fmt.Sprintf(`%s"patchFrom":%d,`, epochText(newEpoch()), until))
	return p
}

// gapLeft returns how long a patch must wait.
func (e *edit) gapLeft(roundTrip time.Duration) time.Duration {
	left := min(max(4*roundTrip, minGap), maxGap) - time.Duration(e.latest%gapPeriod.Milliseconds())*time.Millisecond
	if left <= 0 {
		return 0
	}
	var writes []int64
	for i := range e.base.Holders {
		h := &e.base.Holders[i]
		if at := h.Until - h.TTL; at >= e.earliest-ceilMillis(8*roundTrip) && !slices.Contains(writes, at) {
			writes = append(writes, at)
		}
	}
	if len(writes) < busyHolders {
		return 0
	}
	return left
}
