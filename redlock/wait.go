package redlock

import (
	"context"
	"time"

	"github.com/interlock-go/lock/driver"
)

// offerTTL is how long a waiter that was offered the lock has to take it.
const offerTTL = 500 * time.Millisecond

// Wait implements [driver.Waiter]. It never grants: only the replies to the next Take do.
// For the first waiter of a store, it makes the subscriptions.
func (s *store) Wait(ctx context.Context, c *driver.Claim) {
	if !s.waits.Swap(true) {
		s.subscribe(ctx)
		return // the next Take can queue
	}
	h := s.holdOf(c)
	select {
	case <-h.looks():
	case <-ctx.Done():
	}
}

// subscribe returns when the subscriptions to a majority are up, or ctx ends.
func (s *store) subscribe(ctx context.Context) {
	up := make(chan bool, len(s.nodes))
	for _, n := range s.nodes {
		s.crew.run(func() { up <- n.sub.Start(s.life) })
	}
	stand := 0
	for range s.nodes {
		select {
		case ok := <-up:
			if ok {
				stand++
			}
			if stand == s.quorum {
				return
			}
		case <-ctx.Done():
			return
		}
	}
}

func (h *hold) looks() <-chan struct{} {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.look == nil {
		h.look = make(chan struct{}, 1)
	}
	return h.look
}

// listen makes the subscriptions call hear with all messages for the claim.
func (h *hold) listen() {
	h.looks()
	for i, n := range h.s.nodes {
		hears := !n.mute.Load() && n.sub.Listen(h.id, func(string) { h.hear(i) })
		h.mu.Lock()
		h.seats[i].hears = hears
		h.mu.Unlock()
	}
}

// leave undoes listen. h.mu is held.
func (h *hold) leave() {
	if h.look != nil {
		for _, n := range h.s.nodes {
			n.sub.Leave(h.id)
		}
	}
}

// hear is called when server i may have offered the lock to the claim. It wakes the waiter
// when a majority has, or when no other server follows the first one soon.
func (h *hold) hear(i int) {
	const soon = 10 * time.Millisecond
	h.mu.Lock()
	defer h.mu.Unlock()
	h.seats[i].told = true
	told := 0
	for k := range h.seats {
		if s := &h.seats[k]; s.told || s.number != 0 {
			told++
		}
	}
	if told >= h.s.quorum {
		h.wake()
	} else if told == 1 {
		time.AfterFunc(soon, h.wake)
	}
}

func (h *hold) wake() {
	select {
	case h.look <- struct{}{}:
	default:
	}
}
