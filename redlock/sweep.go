package redlock

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/interlock-go/lock/driver"
)

// sweeper frees what is left of holds at one server. It tries until the server confirms
// that, or the time to live has passed. It makes one request at a time for all holds
// together. So a server that hangs costs one connection and one goroutine, and is not
// flooded when it goes on.
type sweeper struct {
	node *node
	work func() // calls run

	mu      sync.Mutex
	rest    []*hold
	running bool
	closed  bool
	more    chan struct{} // gets a value when rest has grown, or the sweeper was closed
	done    sync.WaitGroup
}

// perCall is the greatest number of locks that one request frees.
const perCall = 64

func newSweeper(n *node) *sweeper {
	w := &sweeper{node: n, more: make(chan struct{}, 1)}
	w.work = func() {
		defer w.done.Done()
		w.run()
	}
	return w
}

func (w *sweeper) add(holds ...*hold) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.closed {
		w.put(holds)
	}
	if w.running {
		w.wake()
	} else if len(w.rest) > 0 {
		w.running = true
		w.done.Add(1)
		w.node.s.crew.run(w.work)
	}
}

// put adds the holds that the server still has to free, unless they are in the list. w.mu
// is held.
func (w *sweeper) put(holds []*hold) {
	for _, h := range holds {
		if s := &h.seats[w.node.i]; !s.swept && h.owes(w.node.i) {
			s.swept = true
			w.rest = append(w.rest, h)
		}
	}
}

func (w *sweeper) wake() {
	select {
	case w.more <- struct{}{}:
	default:
	}
}

// next returns the holds for the next request.
func (w *sweeper) next(room []*hold) (batch []*hold, closed bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.rest) > perCall { // do not let them pile up for a server that hangs
		w.bury()
	}
	batch = room
	batch = append(batch, w.rest[:min(len(w.rest), perCall)]...)
	w.rest = slices.Delete(w.rest, 0, len(batch))
	for _, h := range batch { // they may be added again from now on
		h.seats[w.node.i].swept = false
	}
	w.running = len(batch) > 0
	return batch, w.closed
}

// bury removes the holds whose time to live has passed: they need no request. w.mu is held.
func (w *sweeper) bury() {
	now, i := driver.Now(), w.node.i
	w.rest = slices.DeleteFunc(w.rest, func(h *hold) bool {
		if !h.dead(now) {
			return false
		}
		what, number := h.debt(i)
		h.paid(i, what, number, nil, 0)
		h.seats[i].swept = false
		return true
	})
}

// run frees holds until there are none. It gives a slow server more time with each
// request. Then it starts again with little: the pool may have several broken
// connections, and each costs a request.
func (w *sweeper) run() {
	quick := w.node.s.quick
	most := max(time.Second, w.node.s.o.NodeTimeout)
	var room [4]*hold
	for patience := quick.after; ; {
		batch, closed := w.next(room[:0])
		if len(batch) == 0 {
			return
		}
		ctx, cancel := quick.next(), func() {}
		if patience > quick.after {
			ctx, cancel = context.WithTimeout(quick.life, patience)
		}
		rest := w.node.free(ctx, batch)
		late := ctx.Err() != nil
		cancel()
		if len(rest) == 0 {
			patience = quick.after
			continue
		}
		w.mu.Lock()
		w.put(rest)
		w.mu.Unlock()
		if closed {
			return // what is left ends by its time to live
		}
		if !late {
			select {
			case <-time.After(min(patience, time.Second) / 2):
			case <-w.more:
			}
		}
		if patience < most {
			patience = min(2*patience, most)
		} else {
			patience = quick.after
		}
	}
}

// close waits for the sweeper, which goes on only while the server answers.
func (w *sweeper) close() {
	w.mu.Lock()
	w.closed = true
	w.mu.Unlock()
	w.wake()
	done := make(chan struct{})
	go func() {
		w.done.Wait()
		close(done)
	}()
	select {
	case <-done:
	case <-w.node.s.life.Done(): // a user's hook may never return
	}
}

// free asks the server to free what is left of holds, and returns those for which it must
// ask again.
func (n *node) free(ctx context.Context, holds []*hold) (again []*hold) {
	var room [4]errand
	errands, numbers, asked := room[:0], make([]int64, len(holds)), holds[:0]
	for _, h := range holds {
		if !h.owes(n.i) {
			continue
		}
		what, number := h.debt(n.i)
		at := &numbers[len(asked)]
		*at = number
		errands, asked = append(errands, errand{what, &h.lock, &h.id, at}), append(asked, h)
	}
	if len(asked) == 0 {
		return nil
	}
	answers, clock, err := n.ask(ctx, never, errands)
	for k, h := range asked {
		answer := any(nil)
		if err == nil {
			answer = answers[k]
		}
		if !h.paid(n.i, errands[k].what, numbers[k], answer, clock) {
			again = append(again, h)
		}
	}
	return again
}
