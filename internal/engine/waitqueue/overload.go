package waitqueue

import (
	"container/list"
	"time"
)

// Under overload a FIFO serves nobody. Its oldest waiter is always about to time out, and does so
// before its grant or during its work. So each caller that gives up lets the newest waiter, which has
// the most time left, pass the oldest once. Without that limit, passing would cause the timeouts
// that prolong it.
//
// The queue learns the timeout from the callers that give up, because a client that hangs up has no
// deadline. The oldest waiter is passed only until it has outlasted that timeout by a tenth. Only
// callers that arrived before it can change the timeout, so it cannot starve.

// GaveUp records that the caller's ctx was done before its grant, or before its work was complete.
// It may be called after Leave, and does nothing if w is nil.
func (w *Waiter) GaveUp() {
	if w == nil {
		return
	}
	w.queue.all.mu.Lock()
	defer w.queue.all.mu.Unlock()
	w.gaveUpLocked()
}

func (w *Waiter) gaveUpLocked() {
	q := w.queue
	if q.blocked.Len() == 0 {
		return
	}
	q.passes++
	if wasAhead := !w.arrived.After(q.oldestLocked().arrived); wasAhead {
		q.timeout = time.Since(w.arrived)
	}
}

func (q *Queue) oldestLocked() *Waiter { return q.blocked.Front().Value.(*Waiter) }

// nextLocked chooses the blocked waiter that becomes active.
func (q *Queue) nextLocked() *list.Element {
	oldest := q.oldestLocked()
	if q.passes == 0 || oldest.unlimited {
		return q.blocked.Front()
	}
	waited := time.Since(oldest.arrived)
	hasTimeLeft := waited <= q.timeout/2
	outlastedTimeout := waited >= q.timeout+q.timeout/10
	if hasTimeLeft || outlastedTimeout {
		q.passes = 0
		q.timeout = 0
		return q.blocked.Front()
	}
	q.passes--
	return q.blocked.Back()
}
