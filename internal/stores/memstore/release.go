package memstore

import (
	"context"
	"slices"

	"github.com/interlock-go/lock/driver"
)

// release takes the claim out of the queue, or keeps it there until Keep has passed.
func (s *Store) release(c *driver.Claim) {
	queue := s.queue(c.Name)
	p := find(queue, c.ID)
	switch {
	case p == nil:
		c.Answer = driver.Answer{State: driver.Gone, Err: driver.ErrTaken}
	case c.Keep > 0 && p.token > 0 && !p.revoked: // after Break others may have it
		p.until, p.released = driver.Now().Add(c.Keep), true
		for _, waiter := range queue[holders(queue):] {
			waiter.wake()
		}
		c.Answer = driver.Answer{State: driver.Granted, Left: c.Keep}
	default:
		s.set(c.Name, slices.DeleteFunc(queue, func(o *claimState) bool { return o == p }))
		c.Answer = driver.Answer{State: driver.Gone}
	}
}

// Break tells all holders that the lock is lost, and gives it to the next in the queue. It
// reports whether anybody had the lock.
func (s *Store) Break(name string) bool {
	s.mu.Lock()
	queue := s.queue(name)
	var had []claimState
	for _, holder := range queue[:holders(queue)] {
		had = append(had, *holder)
	}
	s.mu.Unlock()
	for _, holder := range had {
		holder.lost(driver.ErrTaken) // before anybody else has it
		s.Do(context.Background(), []*driver.Claim{{Op: driver.Free, Name: name, ID: holder.id}})
	}
	return len(had) > 0
}
