package lease

import (
	"fmt"
	"slices"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/backoff"
	"github.com/interlock-go/lock/internal/base/escape"
	"github.com/interlock-go/lock/internal/storekit/slot"
)

// acquire grants the lock if the claim's turn has come, and otherwise keeps its place.
func (e *edit) acquire(c *driver.Claim) driver.Answer {
	if slot.Is(c.Others) && c.Others >= e.config.MaxSlots {
		return driver.Answer{State: driver.Gone, Err: fmt.Errorf("%w: %d slots are above the maximum of %d", driver.ErrInvalid, c.Others+1, e.config.MaxSlots)}
	}
	e.voidLateWrite(stateOf(c))
	if i := indexOf(e.Holders, c.ID); i >= 0 { // the answer to an earlier Take was lost
		if !e.Holders[i].Revoked {
			return e.extend(&e.Holders[i], c.TTL)
		}
		e.Holders, e.changed = slices.Delete(e.Holders, i, i+1), true
	}
	entry := Entry{ID: c.ID, Owner: escape.KeyPath(c.Owner), Others: c.Others}
	place := indexOf(e.Waiters, c.ID)
	admitted, further := e.admitted(c.Others)
	mayQueue := c.Queue && len(e.Waiters) < MaxWaiters
	if mayQueue && e.attempt >= contended {
		further = false // newcomers compete for a slot, but not for a place in the queue
	}
	yields := e.yieldsToHolder(e.config.paceOf(c))
	switch {
	case place >= 0 && place < admitted:
		e.Waiters = slices.Delete(e.Waiters, place, place+1)
		return e.grant(c, entry, place)
	case place < 0 && further && e.hasRoomFor(&entry):
		return e.grant(c, entry, len(e.Waiters))
	case place < 0 && mayQueue && !yields && e.hasRoomFor(&entry):
		place, e.Waiters = len(e.Waiters), append(e.Waiters, entry)
	}
	answer := driver.Answer{State: driver.Held}
	if place >= 0 {
		answer.State = driver.Queued
		if !yields {
			e.keepPlace(&e.Waiters[place], e.config.paceOf(c))
		}
	}
	if len(e.Holders) > 0 {
		answer.Holder, answer.Left = e.Holders[0].owner(), e.Holders[0].left(e.earliest)
		answer.HeldFor = e.Holders[0].heldFor(e.earliest)
	}
	return answer
}

// grant adds a holder. ahead is the number of waiters before it, whose turn has come too.
func (e *edit) grant(c *driver.Claim, holder Entry, ahead int) driver.Answer {
	e.skipTick()
	switch {
	case holder.Others == 0 && e.isTokenEarly():
		e.early = e.early || c.Fenced
	case holder.Others == 0:
		e.Token = max(e.Token+1, e.base.floor)
		holder.Token = e.Token
	case slot.Is(holder.Others):
		holder.Slot = e.freeSlot(holder.ID, holder.Others+1, ahead)
	}
	stateOf(c).granted.Store(e.earliest)
	// A process cannot patch a record with a field that it does not know, and the patches of a busy
	// semaphore would starve its writes. So there only a renewal adds the field.
	if holder.Others == 0 || !e.config.Patches {
		holder.Granted = e.earliest
	}
	e.Holders, e.granted = append(e.Holders, holder), append(e.granted, holder)
	return e.extend(&e.Holders[len(e.Holders)-1], c.TTL)
}

// freeSlot chooses one of n slots, so that concurrent patches seldom choose the same. Waiters take
// them in the order in which they became free, which later releases do not change.
func (e *edit) freeSlot(id string, n, ahead int) int {
	rank := make([]int, n+1) // by slot; -1 if it is taken
	if len(e.base.Waiters) > 0 {
		for i, f := range e.Freed {
			if f.Slot >= 1 && f.Slot <= n {
				rank[f.Slot] = i + 1
			}
		}
	}
	for i := range e.Holders {
		if s := e.Holders[i].Slot; s >= 1 && s <= n {
			rank[s] = -1
		}
	}
	var free []int
	for s := 1; s <= n; s++ {
		if rank[s] >= 0 {
			free = append(free, s)
		}
	}
	slices.SortStableFunc(free, func(a, b int) int { return rank[a] - rank[b] })
	if e.attempt > 0 && indexOf(e.base.Waiters, id) < 0 {
		ahead += int(backoff.Jitter(time.Duration(len(free) - ahead)))
	}
	return free[ahead]
}

// keepPlace renews a waiter's entry once a third of its life has passed. While a holder is
// late it waits for another third, since each write can make that holder's renewal start over.
func (e *edit) keepPlace(waiter *Entry, p pace) {
	life := p.waiterTTL.Milliseconds()
	due := life * 2 / 3
	if e.hasLateHolder() {
		due = life / 3
	}
	if waiter.Until-e.latest < due {
		waiter.Until, waiter.TTL = e.latest+life, ceilMillis(p.minOffer+4*e.base.took)
		e.changed = true
	}
}
