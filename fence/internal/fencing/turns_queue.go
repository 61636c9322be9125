package fencing

import (
	"container/list"
	"context"
	"slices"
	"sync"
	"time"
)

var (
	queuesMu   sync.Mutex                  // also guards every queue and Turn
	queues     = make(map[callKey]*queue)  // by pool, table, resource and token
	earlyTurns = make(map[callKey][]*Turn) // by pool: admitted early, and not yet running
)

type turnState int

const (
	queued     turnState = iota
	connecting           // admitted by all its queues
	stalled              // connecting for so long that rule 3 applies
	running
	left
)

// Turn is one attempt of a call to run, by the rules in turns.go. A nil Turn waits for nothing.
type Turn struct {
	pool      any
	arrival   uint64
	shared    bool
	wasPassed bool // in an earlier attempt

	state      turnState
	since      time.Time // when it entered the state
	early      bool
	admittedBy []*queue
	admission  chan struct{} // receives once for each queue
}

func (t *Turn) awaitAdmission(ctx context.Context, keys []callKey) error {
	t.admission = make(chan struct{}, 1)
	for _, key := range keys {
		withdraw := t.join(key)
		select {
		case <-t.admission:
		case <-ctx.Done():
			withdraw()
		}
		if err := ctx.Err(); err != nil {
			return err
		}
	}
	return nil
}

// connect records that all queues have admitted t. It returns how long the previous call ran.
func (t *Turn) connect() time.Duration {
	queuesMu.Lock()
	defer queuesMu.Unlock()
	t.setStateLocked(connecting)
	return t.admittedBy[0].lastRun
}

// stall lets early calls pass t, if it still has no connection.
func (t *Turn) stall() {
	queuesMu.Lock()
	defer queuesMu.Unlock()
	if t.state == connecting && !t.wasPassed {
		t.setStateLocked(stalled)
	}
}

func (t *Turn) join(key callKey) (withdraw func()) {
	queuesMu.Lock()
	defer queuesMu.Unlock()
	q := queues[key]
	if q == nil {
		q = &queue{key: key, finished: make(chan struct{})}
		queues[key] = q
	}
	place := q.insert(t)
	q.advance()
	return func() {
		queuesMu.Lock()
		defer queuesMu.Unlock()
		q.waiting.Remove(place) // does nothing if t has been admitted meanwhile
		q.advance()
	}
}

// tryStart returns nil if t may run, or else a channel that says when to try again.
func (t *Turn) tryStart() <-chan struct{} {
	queuesMu.Lock()
	defer queuesMu.Unlock()
	if t.state >= running { // it runs already, or has expired
		return nil
	}
	for _, q := range t.admittedBy {
		if !q.running.allows(t) {
			return q.finished
		}
	}
	t.setStateLocked(running)
	return nil
}

func (t *Turn) leave() {
	queuesMu.Lock()
	defer queuesMu.Unlock()
	t.setStateLocked(left)
	t.admittedBy = nil
}

func (t *Turn) setStateLocked(state turnState) {
	if t.early && state >= running {
		removeFrom(earlyTurns, callKey{pool: t.pool}, t)
	}
	for _, q := range t.admittedBy {
		q.count(t, t.state, -1)
		q.count(t, state, 1)
		if t.state == running {
			q.lastRun = time.Since(t.since)
			close(q.finished)
			q.finished = make(chan struct{})
		}
		q.advance()
	}
	t.state = state
	t.since = time.Now()
}

// HasNext reports whether another call waits for admission behind t.
func (t *Turn) HasNext() bool {
	queuesMu.Lock()
	defer queuesMu.Unlock()
	return t != nil && slices.ContainsFunc(t.admittedBy, func(q *queue) bool { return q.waiting.Len() > 0 })
}

// queue orders the Turns of one resource. Its methods need queuesMu.
type queue struct {
	key      callKey
	waiting  list.List // of *Turn, in order of arrival
	admitted turnCount // includes running and stalled
	running  turnCount
	stalled  int
	lastRun  time.Duration // of the last Turn that has left
	finished chan struct{} // closed and replaced when a running Turn leaves
	timer    *time.Timer   // for the next early admission
}

type turnCount struct{ all, exclusive int }

func (c *turnCount) add(t *Turn, n int) {
	c.all += n
	if !t.shared {
		c.exclusive += n
	}
}

func (c *turnCount) allows(t *Turn) bool {
	allShared := t.shared && c.exclusive == 0
	return c.all == 0 || allShared
}

// count adds n to the counts that include an admitted Turn in the given state.
func (q *queue) count(t *Turn, state turnState, n int) {
	if state != left {
		q.admitted.add(t, n)
	}
	if state == running {
		q.running.add(t, n)
	}
	if state == stalled {
		q.stalled += n
	}
}

// insert searches from both ends: a new call belongs near the back, a repeated one near the front.
func (q *queue) insert(t *Turn) *list.Element {
	for front, back := q.waiting.Front(), q.waiting.Back(); front != nil; front, back = front.Next(), back.Prev() {
		if t.arrival > back.Value.(*Turn).arrival {
			return q.waiting.InsertAfter(t, back)
		}
		if t.arrival < front.Value.(*Turn).arrival {
			return q.waiting.InsertBefore(t, front)
		}
	}
	return q.waiting.PushBack(t)
}

// waitsForPool reports whether rule 3 applies.
func (q *queue) waitsForPool() bool { return q.stalled > 0 && q.running.all == 0 }

// advance admits the Turns that may go on. Call it after every change.
func (q *queue) advance() {
	for q.waiting.Len() > 0 {
		next := q.waiting.Front().Value.(*Turn)
		mayPass := next.early && q.waitsForPool()
		if !mayPass && !q.admitted.allows(next) {
			break
		}
		q.waiting.Remove(q.waiting.Front())
		q.count(next, queued, 1)
		next.admittedBy = append(next.admittedBy, q)
		next.admission <- struct{}{}
	}
	if q.waiting.Len() == 0 || !q.waitsForPool() {
		q.timer = nil
	} else if q.timer == nil {
		q.scheduleEarlyAdmission()
	}
	if q.admitted.all == 0 {
		delete(queues, q.key)
	}
}

func (q *queue) scheduleEarlyAdmission() {
	var timer *time.Timer
	timer = time.AfterFunc(earlyInterval, func() {
		queuesMu.Lock()
		defer queuesMu.Unlock()
		if q.timer != timer { // canceled by advance
			return
		}
		q.timer = nil
		if pool := (callKey{pool: q.key.pool}); len(earlyTurns[pool]) < maxEarly {
			next := q.waiting.Front().Value.(*Turn)
			next.early = true
			earlyTurns[pool] = append(earlyTurns[pool], next)
			q.advance()
		}
	})
	q.timer = timer
}
