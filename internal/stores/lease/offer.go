package lease

import "github.com/interlock-go/lock/driver"

// offer gives each waiter whose turn has come a short time to claim the lock. So a dead
// waiter delays the others only briefly, although waiters seldom renew their entries.
//
// A claim that polls only notes the time at first, and counts from it later. Most waiters have
// claimed the lock by then, and an offer would have made their writes start over.
func (e *edit) offer(c *driver.Claim, polls bool) {
	state := stateOf(c)
	defers := polls && c.Op == driver.Take && (c.State == driver.Queued || c.State == driver.Granted && e.Epoch != 0)
	var noted map[string]int64
	now := e.earliest + e.from.Sub(e.base.sent).Milliseconds()
	n, _ := e.admitted(0)
	for i := range n {
		w, since := &e.Waiters[i], now
		if w.Offered {
			continue
		}
		if defers {
			if at, ok := state.admitted[w.ID]; ok {
				since = at
			}
			if noted == nil {
				noted = make(map[string]int64)
			}
			if noted[w.ID] = since; now-since < w.TTL/4 {
				continue
			}
		}
		w.Offered, w.Until = true, min(w.Until, since+w.TTL)
		e.changed = true
	}
	if defers {
		state.admitted = noted
	}
}
