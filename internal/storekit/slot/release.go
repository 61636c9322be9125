package slot

import (
	"cmp"
	"slices"

	"github.com/interlock-go/lock/driver"
)

// release answers a Free.
func (n *Numbered) release(send sendFunc, c *driver.Claim) driver.Answer {
	a := driver.Answer{State: driver.Gone}
	s, ok := c.Data.(*claimState)
	switch {
	case !ok:
		return a
	case s.granted:
		if a = s.freeHeld(send, c); a.State == driver.Gone || a.State == driver.Held {
			n.recordRelease(slotKey{c.Name, s.index})
		}
	default:
		n.dequeue(s, c.Name)
		s.discard(&s.number)
		s.discard(&s.guard)
	}
	rest := s.collect(send, c)
	switch {
	case !s.granted:
		return rest
	case a.State == driver.Gone && rest.State != driver.Gone: // the slot is free, but Free must be repeated
		a.State, a.Again = driver.Held, rest.Again
	}
	return a
}

// freeHeld frees the number and the guard, or keeps both for c.Keep.
func (s *claimState) freeHeld(send sendFunc, c *driver.Claim) driver.Answer {
	var lost error
	isFreed := func(p *part) bool { return p.freed.Load() }
	keep := c.Keep > 0 && !slices.ContainsFunc(s.held(), isFreed)
	for ; ; keep = false {
		parts := slices.DeleteFunc(s.held(), isFreed)
		requests := make([]*driver.Claim, len(parts))
		for i, p := range parts {
			if requests[i] = p.request(driver.Free, c); keep {
				requests[i].Keep, requests[i].MinHoldLeft = c.Keep, c.MinHoldLeft
			}
		}
		send(requests...)
		for i, r := range requests {
			parts[i].freed.Store(r.State == driver.Gone)
			if lost == nil && r.State != driver.Unknown {
				lost = r.Err
			}
		}
		ended := cmp.Or(first(requests, driver.Held), first(requests, driver.Gone))
		switch unknown := first(requests, driver.Unknown); {
		case unknown != nil:
			return unknown.Answer
		case len(requests) == 0:
			return driver.Answer{State: driver.Gone}
		case ended == nil:
			return s.grant(requests)
		case !keep || first(requests, driver.Granted) == nil:
			return driver.Answer{State: ended.State, Again: ended.Again, Err: lost}
		}
		// One part is gone, so the other is not worth keeping.
	}
}

// discard moves a part, which may be nil, to the garbage.
func (s *claimState) discard(field **part) {
	p := *field
	if p == nil {
		return
	}
	*field = nil
	p.discarded.Store(true)
	if p.State != driver.Held && p.State != driver.Gone {
		s.garbage = append(s.garbage, p)
	}
}

// collect frees the garbage, and answers as for one Free: Unknown while another call frees it.
func (s *claimState) collect(send sendFunc, c *driver.Claim) driver.Answer {
	if !s.collecting.TryLock() {
		return driver.Answer{}
	}
	defer s.collecting.Unlock()
	requests := make([]*driver.Claim, len(s.garbage))
	for i, p := range s.garbage {
		requests[i] = p.request(driver.Free, c)
	}
	send(requests...)
	var left []*part
	for i, r := range requests {
		if r.State != driver.Gone {
			left = append(left, s.garbage[i])
		}
	}
	s.garbage = left
	if r := cmp.Or(first(requests, driver.Unknown), first(requests, driver.Held)); r != nil {
		return r.Answer
	}
	return driver.Answer{State: driver.Gone}
}
