package redlock

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/redlock/internal/voters"
)

// If several callers ask at once, each may win a minority. One of them must still get the lock,
// or a job that every host skips on ErrHeld would run nowhere. So the earliest keeps its servers,
// the others yield theirs, and all ask again until they have the lock or see a holder.
const (
	// splitTimeout is how long a caller that does not wait tries to resolve a split vote.
	splitTimeout = 2 * time.Second
	// settleTime is how long it watches entries that may be a holder's.
	settleTime = 100 * time.Millisecond
)

var errSplit = fmt.Errorf("%w: split vote: no caller has the lock on a majority of the servers", driver.ErrUnavailable)

// ageRivals sets rival.unchanged, and remembers the rivals for the next round.
func (v *vote) ageRivals(sent driver.Instant) {
	if len(v.rivals) == 0 {
		return
	}
	cs := v.cs
	for i := range v.rivals {
		r := &v.rivals[i]
		if at := slices.IndexFunc(cs.lastRivals, func(last rival) bool { return last.value == r.value }); at >= 0 {
			r.unchanged = cs.lastRivals[at].unchanged + sent.Sub(cs.lastContested)
		}
	}
	cs.lastRivals = v.rivals
	cs.lastContested = sent
	cs.firstContested = cmp.Or(cs.firstContested, sent)
}

// isHeld reports whether a rival holds the lock, rather than competes for it. The entries of a
// competitor change with each of its rounds.
func (v *vote) isHeld(clocks *voters.Comparison) bool {
	st := v.cs.st
	unknown := len(st.nodes) - len(v.left) // servers on which a holder may have, or have had, the lock
	for i := range st.nodes {
		if v.yes&(1<<i) != 0 && st.clocks.Steady(clocks, i) {
			unknown--
		}
	}
	// Each server names only one of its readers, whose release may be on its way.
	if v.readers > 0 && v.readers+unknown >= st.quorum && v.cs.lastContested.Sub(v.cs.firstContested) >= settleTime {
		return true
	}
	return slices.ContainsFunc(v.rivals, func(r rival) bool {
		if r.servers >= st.quorum {
			return !r.mixed || r.unchanged > 0 // it may have yielded the entries of its earlier rounds
		}
		return r.servers+unknown >= st.quorum && r.unchanged >= settleTime
	})
}

// hasPrecedence reports whether the claim keeps the servers that it has won: it came before all
// rivals, and none of them has a majority. A rival whose entry is unchanged since the last round
// does not count: it is gone, or it would have asked again.
func (v *vote) hasPrecedence() bool {
	return v.yes != 0 && !v.isOutvoted() && !slices.ContainsFunc(v.rivals, func(r rival) bool {
		return r.unchanged == 0 && cmp.Or(cmp.Compare(r.arrival, v.cs.arrival), cmp.Compare(r.id, v.cs.id)) < 0
	})
}
