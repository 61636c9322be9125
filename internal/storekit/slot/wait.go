package slot

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/interlock-go/lock/driver"
)

// No store can wait for any one of n locks. So waiters queue, in the store's own way, for one
// more lock, the gate, and only its holder polls the slots often. The others scan rarely, in
// case that holder is stopped or has a smaller n. Only a Locker's first waiter asks for the gate.
//
// A newcomer scans before it queues, so a semaphore with room never touches the gate. But it
// skips slots that its own Locker has just released, or a worker in a loop would always beat
// the poll.
const (
	minPoll  = 2 * time.Millisecond
	maxPoll  = 50 * time.Millisecond
	slowPoll = time.Second // without the gate
	cooldown = 3 * maxPoll
)

type slotKey struct {
	name   string
	number int
}

// Wait reports whether c is for a slot. If so it has waited as [driver.Waiter] describes.
func (n *Numbered) Wait(ctx context.Context, store Store, c *driver.Claim) bool {
	s, ok := c.Data.(*claimState)
	switch {
	case !ok:
	case s.guard.isBlocked():
		store.Wait(ctx, &s.guard.Claim)
	case s.gate.isBlocked():
		store.Wait(ctx, &s.gate.Claim)
	default:
		select {
		case <-s.wake:
		case <-ctx.Done():
		}
	}
	return ok
}

// takeGate asks for the gate if it is the claim's turn, or keeps it alive.
func (n *Numbered) takeGate(send sendFunc, s *claimState, c *driver.Claim) (_ driver.Answer, failed bool) {
	if s.gate.isGranted() {
		if driver.Now().Sub(s.gate.Sent) < c.TTL/3 {
			return driver.Answer{}, false
		}
		r := s.gate.request(driver.Renew, c)
		if send(r); r.State == driver.Granted {
			s.gate.Sent = r.Sent
			return driver.Answer{}, false
		}
		s.discard(&s.gate)
	}
	if s.gate == nil {
		if !n.isFirst(s, c.Name) {
			return driver.Answer{}, false
		}
		s.gate = newPart(c, internalName(c.Name, "queue"))
		s.gate.Queue, s.gate.Lost = true, func(error) {} // its next renewal finds out
	}
	send(&s.gate.Claim)
	a := s.gate.Answer
	if a.State == driver.Gone {
		s.discard(&s.gate)
	}
	return a, a.State == driver.Gone || a.State == driver.Unknown
}

// pause returns the time until a waiter's next scan. Long scans are spaced out.
func (s *claimState) pause(ttl, scan time.Duration) time.Duration {
	switch {
	case s.gate.isGranted():
		return min(max(s.poll.Next(), 2*scan), ttl/3)
	case s.gate != nil:
		return min(cmp.Or(s.gate.Again, slowPoll), slowPoll)
	default:
		return max(slowPoll, 20*scan)
	}
}

// enqueue adds a claim to the Locker's waiters, and reports whether it is new and the first.
func (n *Numbered) enqueue(s *claimState, name string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	if slices.Contains(n.waiters[name], s) {
		return false
	}
	if n.waiters == nil {
		n.waiters = make(map[string][]*claimState)
	}
	s.wake = make(chan struct{}, 1)
	n.waiters[name] = append(n.waiters[name], s)
	return len(n.waiters[name]) == 1
}

// dequeue undoes enqueue, and gives up the gate.
func (n *Numbered) dequeue(s *claimState, name string) {
	s.discard(&s.gate)
	n.mu.Lock()
	defer n.mu.Unlock()
	switch i := slices.Index(n.waiters[name], s); {
	case i < 0:
	case len(n.waiters[name]) == 1:
		delete(n.waiters, name)
	default:
		if n.waiters[name] = slices.Delete(n.waiters[name], i, i+1); i == 0 {
			n.wakeFirst(name)
		}
	}
}

func (n *Numbered) isFirst(s *claimState, name string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.Index(n.waiters[name], s) == 0
}

// wakeFirst wakes the Locker's first waiter for a name. n.mu is held.
func (n *Numbered) wakeFirst(name string) {
	if waiters := n.waiters[name]; len(waiters) > 0 {
		select {
		case waiters[0].wake <- struct{}{}:
		default:
		}
	}
}

// recordRelease starts a slot's cooldown, and wakes a local waiter, which may have the gate.
func (n *Numbered) recordRelease(key slotKey) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.released == nil {
		n.released = make(map[slotKey]int)
	}
	n.released[key]++
	n.wakeFirst(key.name)
	time.AfterFunc(cooldown, func() {
		n.mu.Lock()
		defer n.mu.Unlock()
		if n.released[key]--; n.released[key] == 0 {
			delete(n.released, key)
		}
	})
}

func (n *Numbered) isCooling(key slotKey) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.released[key] > 0
}
