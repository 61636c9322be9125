package redlock

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/backoff"
	"github.com/interlock-go/lock/internal/base/ctxvalues"
	"github.com/interlock-go/lock/internal/base/rtt"
)

// sweeper frees what is left of claims at one server. It tries until the server confirms
// that, or the time to live has passed. It makes one request at a time for all claims
// together. So a server that hangs costs one connection and one goroutine, and is not
// flooded when it goes on.
//
// While a distant server answers, requests overlap, so that a release does not wait a round trip
// for another. A claim is never in two of them: recordRelease needs its answers in order.
type sweeper struct {
	node *node
	work func() // calls run

	mu      sync.Mutex
	pending []*claimState
	running int  // goroutines in run
	failing bool // the last request left something to repeat
	rtt     rtt.Estimator
	closed  bool
	more    chan struct{} // gets a value when pending has grown, or the sweeper was closed
	done    sync.WaitGroup
}

// maxBatch is the greatest number of locks that one request frees.
const maxBatch = 64

// distantRTT is the round trip from which requests overlap. A nearer server is better served
// by larger batches.
const distantRTT = 4 * time.Millisecond

func newSweeper(n *node) *sweeper {
	w := &sweeper{node: n, more: make(chan struct{}, 1)}
	w.work = func() {
		defer w.done.Done()
		w.run()
	}
	return w
}

func (w *sweeper) add(states ...*claimState) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.closed {
		w.put(states)
	}
	if w.running > 0 {
		w.wake()
	}
	if len(w.pending) > 0 && (w.running == 0 || w.canOverlap()) {
		w.running++
		w.done.Add(1)
		w.node.st.workers.Go(w.work)
	}
}

// canOverlap reports whether a further request may begin. Releases get half of the store's
// calls. w.mu is held.
func (w *sweeper) canOverlap() bool {
	return !w.closed && !w.failing && w.rtt.Min() >= distantRTT && w.running < w.node.st.MaxCalls("")/2
}

// put adds the claims that the server still has to free, unless they are in the list. w.mu
// is held.
func (w *sweeper) put(states []*claimState) {
	for _, cs := range states {
		if s := &cs.nodes[w.node.i]; !s.sweepQueued && cs.needsRelease(w.node.i) {
			s.sweepQueued = true
			w.pending = append(w.pending, cs)
		}
	}
}

func (w *sweeper) wake() {
	select {
	case w.more <- struct{}{}:
	default:
	}
}

// next returns the claims for the next request. If there are none, the caller must end.
func (w *sweeper) next(room []*claimState) (batch []*claimState, closed bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.pending) > maxBatch { // do not let them pile up for a server that hangs
		w.dropExpired()
	}
	batch = room
	w.pending = slices.DeleteFunc(w.pending, func(cs *claimState) bool {
		s := &cs.nodes[w.node.i]
		if s.releasing || len(batch) == maxBatch {
			return false
		}
		s.sweepQueued = false // it may be added again from now on
		s.releasing = true
		batch = append(batch, cs)
		return true
	})
	if len(batch) == 0 {
		w.running--
	}
	return batch, w.closed
}

// complete ends the request for batch, and queues the claims in again. It returns false if the
// caller must end, because one goroutine is enough to repeat requests.
func (w *sweeper) complete(batch, again []*claimState) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, cs := range batch {
		cs.nodes[w.node.i].releasing = false
	}
	w.put(again)
	if w.failing = len(again) > 0; w.failing && w.running > 1 {
		w.running--
		return false
	}
	return true
}

// dropExpired removes the claims whose time to live has passed: they need no request. w.mu is held.
func (w *sweeper) dropExpired() {
	now := driver.Now()
	i := w.node.i
	w.pending = slices.DeleteFunc(w.pending, func(cs *claimState) bool {
		if cs.nodes[i].releasing || !cs.isExpired(now) {
			return false
		}
		op, number := cs.pendingRelease(i)
		cs.recordRelease(i, op, number, nil, 0)
		cs.nodes[i].sweepQueued = false
		return true
	})
}

// run frees claims until there are none. It gives a slow server more time with each
// request. Then it starts again with little: the pool may have several broken
// connections, and each costs a request.
func (w *sweeper) run() {
	sweepDeadline := w.node.st.sweepDeadline
	maxTimeout := max(time.Second, w.node.st.o.NodeTimeout)
	timeouts := backoff.Exponential{Min: sweepDeadline.after, Max: maxTimeout}
	var room [4]*claimState
	for {
		timeout := timeouts.NextLimit()
		batch, closed := w.next(room[:0])
		if len(batch) == 0 {
			return
		}
		ctx := sweepDeadline.next()
		cancel := func() {}
		if timeout > sweepDeadline.after {
			ctx, cancel = context.WithTimeout(sweepDeadline.life, timeout)
		}
		pending := w.node.release(ctx, batch)
		late := ctx.Err() != nil
		cancel()
		if !w.complete(batch, pending) {
			return
		}
		if len(pending) == 0 {
			timeouts.Reset()
			continue
		}
		if closed || sweepDeadline.life.Err() != nil {
			return // what is left ends by its time to live
		}
		if !late {
			select {
			case <-time.After(min(timeout, time.Second) / 2):
			case <-w.more:
			}
		}
		if timeout == maxTimeout {
			timeouts.Reset()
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
	case <-w.node.st.life.Done(): // a user's hook may never return
	}
}

// release asks the server to free what is left of claims, and returns those for which it must
// ask again.
func (n *node) release(ctx context.Context, states []*claimState) (again []*claimState) {
	var room [4]operation
	var askedRoom [4]*claimState
	operations := room[:0]
	numbers := make([]int64, len(states))
	asked := askedRoom[:0]
	for _, cs := range states {
		if !cs.needsRelease(n.i) {
			continue
		}
		op, number := cs.pendingRelease(n.i)
		at := &numbers[len(asked)]
		*at = number
		operations = append(operations, operation{op, &cs.keys, &cs.id, at})
		asked = append(asked, cs)
	}
	if len(asked) == 0 {
		return nil
	}
	t := noGrants
	if slices.ContainsFunc(asked, func(cs *claimState) bool { return cs.hasUnanswered(n.i) }) {
		t = pastDeadline
	}
	began := time.Now()
	answers, clock, err := n.exec(ctxvalues.Context{Context: ctx, Source: &asked[0].values}, t, operations)
	if err == nil {
		n.sweeper.rtt.Observe(time.Since(began))
	}
	for k, cs := range asked {
		answer := any(nil)
		if err == nil {
			answer = answers[k]
		}
		if !cs.recordRelease(n.i, operations[k].op, numbers[k], answer, clock) {
			again = append(again, cs)
		}
	}
	return again
}
