package lease

import (
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/interlock-go/lock/internal/storekit/slot"
)

// A steady stream of patches would make every compare-and-swap fail. swapHold is how long a record
// accepts none, for an edit whose compare-and-swap has failed repeatedly.
const swapHold = time.Second

const (
	maxPatches = 4 // in one Write
	contended  = 2 // the first attempt that follows a real conflict for certain
)

func newEpoch() int64 { return 1 + rand.Int64N(1<<53-1) }

func epochText(epoch int64) string { return fmt.Sprintf(`"epoch":%d,`, epoch) }

// choosePatches decides how each edit is written. A patch takes a call of its own, so a batch has
// only a few, and only after a conflict.
func (s *Store) choosePatches(updates []*update, attempt int) {
	left, roundTrip := maxPatches, s.reads.Min()
	if attempt == 0 && len(updates) > 1 {
		left = 0
	}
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
	}
}

// startEpoch prepares the edit for a compare-and-swap.
func (e *edit) startEpoch() {
	if e.PatchFrom <= e.earliest {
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
