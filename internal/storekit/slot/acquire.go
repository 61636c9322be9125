package slot

import (
	"cmp"
	"context"
	"math/rand/v2"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/backoff"
)

const (
	// maxOrdered is the largest semaphore that is scanned from slot 0. Larger ones are scanned
	// from a random slot with a random step, which takes few tries until they are nearly full.
	maxOrdered = 8
	// scanSlice is after how long a waiter suspends its scan of a larger one, since other claims
	// may share the call.
	scanSlice = 250 * time.Millisecond
)

// acquire answers a Take.
func (n *Numbered) acquire(ctx context.Context, send sendFunc, c *driver.Claim, guarded bool) driver.Answer {
	s, ok := c.Data.(*claimState)
	if !ok {
		s = &claimState{guarded: guarded, step: 1, poll: backoff.Exponential{Min: minPoll, Max: maxPoll}}
		if slots := c.Others + 1; slots > maxOrdered {
			s.index, s.step = rand.IntN(slots), randomStep(slots)
		}
		c.Data = s
	}
	a := n.advance(ctx, send, s, c)
	s.collect(send, c)
	// Package lock sends no Free after Held or Gone.
	if s.wake != nil || len(s.garbage) > 0 || cmp.Or(s.number, s.guard) != nil {
		switch a.State {
		case driver.Held:
			a.State = driver.Queued
		case driver.Gone:
			a.State = driver.Unknown
		default:
		}
	}
	return a
}

// randomStep returns a step with which a scan visits each slot once. If all scans had the same,
// the taken slots would form runs that grow ever faster.
func randomStep(slots int) int {
	for {
		step := 1 + rand.IntN(slots-1)
		divisor := slots
		for rest := step; rest > 0; {
			divisor, rest = rest, divisor%rest
		}
		if divisor == 1 {
			return step
		}
	}
}

// advance takes a number and the guard. It never keeps one while it waits for the other, so
// neither needs renewal before the grant. A part without an answer stays for the next Take.
func (n *Numbered) advance(ctx context.Context, send sendFunc, s *claimState, c *driver.Claim) driver.Answer {
	if s.guard == nil || s.guard.isGranted() || s.takeGuard(send, c) {
		if a := n.takeNumber(ctx, send, s, c); a.State != driver.Granted {
			s.discard(&s.guard)
			return a
		}
		n.dequeue(s, c.Name)
		if !s.guarded || s.guard.isGranted() || s.takeGuard(send, c) {
			s.granted = true
			parts := make([]*driver.Claim, 0, 2)
			for _, p := range s.held() {
				parts = append(parts, &p.Claim)
			}
			return s.grant(parts)
		}
	}
	a := s.guard.Answer
	s.discard(&s.number)
	if a.State == driver.Gone || !c.Queue && s.guard.isBlocked() {
		s.discard(&s.guard)
	}
	return a
}

func (s *claimState) takeGuard(send sendFunc, c *driver.Claim) bool {
	if s.guard == nil {
		s.guard = newPart(c, c.Name)
		s.guard.Others, s.guard.Queue = driver.Any, c.Queue
	}
	send(&s.guard.Claim)
	return s.guard.isGranted()
}

// takeNumber looks for a free slot, and queues a waiter that finds none.
func (n *Numbered) takeNumber(ctx context.Context, send sendFunc, s *claimState, c *driver.Claim) driver.Answer {
	for {
		if a, failed := n.takeGate(send, s, c); failed {
			return a
		}
		began := driver.Now()
		a := n.scan(ctx, send, s, c)
		switch {
		case a.State != driver.Held || !c.Queue:
			return a
		case s.misses > 0: // suspended
			a.Again = minPoll
			return a
		case !n.enqueue(s, c.Name):
			a.Again = s.pause(c.TTL, driver.Now().Sub(began))
			return a
		}
	}
}

// scan tries the numbers one at a time. A batch would be faster, but would take several free
// slots for a moment, and make others find the semaphore full.
func (n *Numbered) scan(ctx context.Context, send sendFunc, s *claimState, c *driver.Claim) driver.Answer {
	full, slots, deadline := driver.Answer{State: driver.Held}, c.Others+1, driver.Now().Add(scanSlice)
	for tries := 0; s.misses < slots; s.misses, s.index = s.misses+1, (s.index+s.step)%slots {
		if s.number == nil {
			switch {
			case ctx.Err() != nil:
				return driver.Answer{Err: ctx.Err()}
			case c.Queue && tries >= maxOrdered && deadline.Reached(driver.Now()):
				return full
			case c.Queue && !s.gate.isGranted() && n.isCooling(slotKey{c.Name, s.index}):
				continue
			}
			s.number = newPart(c, s.numberName(c.Name))
		}
		tries++
		send(&s.number.Claim)
		a := s.number.Answer
		if a.State == driver.Granted {
			s.misses = 0
		}
		if a.State == driver.Granted || a.State == driver.Unknown {
			return a
		}
		if s.discard(&s.number); a.State == driver.Gone {
			return a
		}
		if full.Left == 0 || a.Left > 0 && a.Left < full.Left {
			full.Left = a.Left
			if a.Holder != "" || full.Holder == "" {
				full.Holder, full.HeldFor = a.Holder, a.HeldFor
			}
		}
	}
	s.misses = 0
	return full
}

func (s *claimState) numberName(name string) string {
	if s.index == 0 && !s.guarded {
		return name
	}
	return Name(name, s.index)
}
