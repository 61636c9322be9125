package memstore

import "github.com/interlock-go/lock/driver"

// acquire puts the claim in the queue if it gets the lock or will wait. s.mu is held here, and in
// all other unexported methods.
func (s *Store) acquire(c *driver.Claim) {
	queue := s.queue(c.Name)
	p := find(queue, c.ID)
	if p == nil {
		p = &claimState{id: c.ID, owner: c.Owner, others: c.Others, ttl: c.TTL, lost: c.Lost, woken: make(chan struct{}, 1)}
		if queue = append(queue, p); c.Queue || holders(queue) == len(queue) {
			s.set(c.Name, queue)
		}
	}
	if p.token > 0 {
		p.renew(c.TTL)
		c.Answer = driver.Answer{State: driver.Granted, Token: p.token, Slot: p.slot}
		return
	}
	c.Answer = driver.Answer{State: driver.Held, Holder: queue[0].owner, HeldFor: queue[0].heldFor(), Left: queue[0].until.Left(driver.Now())}
	if c.Queue {
		c.State = driver.Queued
	}
}
