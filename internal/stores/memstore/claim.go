package memstore

import (
	"slices"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/storekit/slot"
)

// claimState is a claim's place in the queue of its name.
type claimState struct {
	id, owner string
	others    int // see driver.Claim
	ttl       time.Duration
	lost      func(error)
	token     int64          // 0 while it waits
	slot      int            // the number of a holder's slot, from 1, if the lock has slots
	granted   driver.Instant // when a holder got the lock
	until     driver.Instant // when a holder's time is over
	woken     chan struct{}  // holds one value when the waiter must look again
	revoked   bool           // the lock was taken away: it cannot be renewed
	released  bool           // only MinHold keeps it
}

// heldFor returns how long a holder has had the lock. It is never 0, which stands for unknown.
func (p *claimState) heldFor() time.Duration { return max(driver.Now().Sub(p.granted), 1) }

func find(queue []*claimState, id string) *claimState {
	for _, p := range queue {
		if p.id == id {
			return p
		}
	}
	return nil
}

// holders returns how many of the queue have the lock: as many from its front as all of
// them allow beside themselves.
func holders(queue []*claimState) int {
	others := driver.Any
	for i, p := range queue {
		if others = min(others, p.others); i > others {
			return i
		}
	}
	return len(queue)
}

// queue returns the queue of a name, without holders whose time is over.
func (s *Store) queue(name string) []*claimState {
	queue, now := s.queues[name], driver.Now()
	over := func(p *claimState) bool { return p.token > 0 && p.until.Reached(now) }
	if slices.ContainsFunc(queue, over) {
		queue = slices.DeleteFunc(queue, over)
		s.set(name, queue)
	}
	return queue
}

// set stores a queue that has changed, and grants the lock to new holders.
func (s *Store) set(name string, queue []*claimState) {
	s.notify(name)
	if len(queue) == 0 {
		delete(s.queues, name)
		return
	}
	if s.queues == nil {
		s.queues = make(map[string][]*claimState)
	}
	s.queues[name] = queue
	have := queue[:holders(queue)]
	for _, p := range have {
		if p.token == 0 {
			if slot.Is(p.others) {
				p.slot = freeSlot(have)
			}
			s.last++
			p.token = s.last
			p.granted = driver.Now()
			p.renew(p.ttl)
			p.wake()
		}
	}
}

// freeSlot returns the lowest number that no holder has. One of have is still without one.
func freeSlot(have []*claimState) int {
	taken := slot.Taken{}
	for _, p := range have {
		taken[p.slot-1] = true
	}
	return taken.Free(len(have), 0) + 1
}
