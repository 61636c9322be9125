package postgres

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/storekit/slot"
	"github.com/interlock-go/lock/postgres/internal/pgkeys"
	"github.com/interlock-go/lock/postgres/internal/pgsession"
)

// How a claim waits depends on the holder and on the free connections:
//
//	if                                             it
//	the holder is in this Locker, and alone on     waits in the process, and then tries on that session
//	its session
//	a connection is allowed                        blocks on a session of its own
//	no connection is allowed                       polls, since holders may need the connections for their work
//	it polls while others block                    blocks on the shared session for a moment, or it would starve
//	all slots of a semaphore are taken             polls the gate, since it scans the slots anyway

// localWait is how long a waiter waits for a holder in the same Locker, whose session
// it can then use, before it opens a second connection.
const localWait = 300 * time.Millisecond

// request is what a waiter asks the server for.
type request struct {
	key            int64
	ttl            time.Duration
	shared, fenced bool
}

// waiters is the state that the waiters of a store share.
type waiters struct {
	mu        sync.Mutex // is locked before sessionPool.mu
	active    map[request]*waiter
	rounds    map[roundKey]*round // those that have not begun
	passedKey int64               // the last lock that was released while others were queued
	passed    driver.Instant      // when that was
	quick     driver.Instant      // when a wait last ended in a quick hand-off
	borrowed  driver.Instant      // when a waiter last blocked on a shared session
}

// waiter is a goroutine that waits for one lock on behalf of claims: one writer, or all
// readers. It blocks in the server's queue while it has a session (wait_queue.go), and polls
// while it has none (wait_poll.go). It runs on between calls of Wait, and cleans up by itself.
type waiter struct {
	request
	st      *store
	left    atomic.Int64  // the holder's TTL, for HeldError
	granted atomic.Value  // the time.Time at which the holder got the lock, likewise
	vacated chan struct{} // signals that the last claim has left
	done    chan struct{} // closed when the claims have the lock, or should try to take it

	entries  []*waitEntry // under waiters.mu
	finished bool         // under waiters.mu: done is closed
}

// waitEntry is the Data of a claim that a waiter waits for.
type waitEntry struct {
	w     *waiter
	claim driver.Claim
	hold  *claimState // under waiters.mu: the lock, once it is granted
}

func (st *store) requestOf(c *driver.Claim) request {
	return request{key: pgkeys.Lock(st.o.Prefix, c.Name), ttl: c.TTL, shared: c.Others > 0, fenced: c.Fenced}
}

// Wait implements [driver.Waiter].
func (st *store) Wait(ctx context.Context, c *driver.Claim) {
	if st.slots.Wait(ctx, st, c) {
		return
	}
	if slot.IsInternal(c.Name) {
		st.pollGate(ctx, c)
		return
	}
	e, queued := c.Data.(*waitEntry)
	if !queued {
		e = st.enqueue(c)
	}
	select {
	case <-e.w.done:
	case <-ctx.Done():
	}
	c.Data = e
	c.State = driver.Queued
	c.Left = time.Duration(e.w.left.Load())
	c.HeldFor = e.w.heldFor(c)
	before := c.Answer
	e.resolve(c)
	if cs, granted := c.Data.(*claimState); granted {
		cs.answer(c, nil)
		awaitStandby(ctx, []*driver.Claim{c})
		cs.s.publishLabels(ctx, []*driver.Claim{c})
	}
	if c.State != driver.Granted {
		c.Answer = before
	}
}

// enqueue adds a claim to the waiter for its lock, which it starts if there is none.
func (st *store) enqueue(c *driver.Claim) *waitEntry {
	r := st.requestOf(c)
	st.waiters.mu.Lock()
	defer st.waiters.mu.Unlock()
	w := st.waiters.active[r]
	if w == nil {
		w = &waiter{request: r, st: st, vacated: make(chan struct{}, 1), done: make(chan struct{})}
		st.waiters.active[r] = w
		st.bg.Go(w.run)
	}
	e := &waitEntry{w: w, claim: *c}
	w.entries = append(w.entries, e)
	return e
}

// resolve answers a Take or Free while the waiter runs, and returns false. After that it
// replaces the claim's Data by its claimState, or by nil if it has not got the lock.
func (e *waitEntry) resolve(c *driver.Claim) bool {
	w := e.w
	w.st.waiters.mu.Lock()
	defer w.st.waiters.mu.Unlock()
	switch {
	case e.hold != nil:
		c.Data = e.hold
	case w.finished:
		c.Data = nil
	case c.Op == driver.Take:
		c.Answer = driver.Answer{State: driver.Queued, Left: time.Duration(w.left.Load()), Holder: w.st.pool.holderOf(w.key).owner}
		c.HeldFor = w.heldFor(c)
	default:
		c.Answer = driver.Answer{State: driver.Gone}
		w.entries = slices.DeleteFunc(w.entries, func(other *waitEntry) bool { return other == e })
		if len(w.entries) == 0 {
			c.Answer = driver.Answer{Err: pgsession.ErrUnanswered} // until the waiter has left the queue
			select {
			case w.vacated <- struct{}{}:
			default:
			}
		}
	}
	return w.finished
}

func (ws *waiters) count() int {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	return len(ws.active)
}

func (w *waiter) recordLeft(state lockState) {
	if state.held {
		w.left.Store(int64(state.ttl))
	}
	w.granted.Store(state.granted())
}

func (w *waiter) heldFor(c *driver.Claim) time.Duration {
	granted, _ := w.granted.Load().(time.Time)
	return heldAtSend(c, granted)
}

func (w *waiter) run() {
	defer w.finish(nil)
	seen := &holderHistory{began: driver.Now()}
	if w.awaitLocalHolder(seen) && w.tryOnce() {
		return
	}
	p := &poller{waiter: w, seen: seen, hurry: true}
	for {
		s := p.pollUntilSession()
		if s == nil {
			return
		}
		a := attempt{waiter: w, s: s, seen: seen}
		a.run()
		p = &poller{waiter: w, seen: seen, yields: true}
	}
}

// awaitLocalHolder saves a connection when goroutines of one Locker take turns. It reports
// whether such a holder has just left.
func (w *waiter) awaitLocalHolder(seen *holderHistory) bool {
	holder := w.st.pool.holderOf(w.key)
	local := holder.released != nil
	if local {
		ctx, cancel := context.WithTimeout(w.st.life, localWait)
		defer cancel()
		for ; holder.released != nil && ctx.Err() == nil && !w.isOver(); holder = w.st.pool.holderOf(w.key) {
			w.left.Store(int64(holder.ttl))
			w.granted.Store(holder.granted)
			select {
			case <-holder.released:
			case <-w.vacated:
			case <-ctx.Done():
			}
		}
	}
	if holder.livenessKey != 0 {
		seen.livenessKeys = []int64{holder.livenessKey}
	}
	return local && holder.livenessKey == 0
}

// tryOnce takes the lock if it is free and no waiter is queued, which is cheaper than a stay in the queue.
func (w *waiter) tryOnce() bool {
	s := w.st.pool.ready(w.ttl)
	if s == nil {
		return false
	}
	cs := &claimState{s: s, key: w.key, shared: w.shared, fenced: w.fenced}
	try := internalClaim(cs)
	cs.queueKey = pgkeys.Queue(w.key)
	ctx, cancel := context.WithTimeout(w.st.life, requestTimeout)
	defer cancel()
	s.do(ctx, []*driver.Claim{try})
	if try.State == driver.Granted && w.finish(cs) {
		return true
	}
	w.st.free(try)
	return false
}

// isOver reports whether all claims have left the waiter, or the store is closed.
func (w *waiter) isOver() bool {
	w.st.waiters.mu.Lock()
	defer w.st.waiters.mu.Unlock()
	return len(w.entries) == 0 || w.st.life.Err() != nil
}

// finish ends the wait. Unless won is nil, the claims take over that lock and its use of the
// session. It does nothing and returns false if the wait is finished or the lock cannot be granted.
func (w *waiter) finish(won *claimState) bool {
	ws := &w.st.waiters
	ws.mu.Lock()
	defer ws.mu.Unlock()
	if w.finished {
		return false
	}
	if won != nil {
		granted := w.grant(won)
		if !granted {
			return false
		}
	}
	delete(ws.active, w.request)
	w.finished = true
	w.entries = nil
	close(w.done)
	return true
}
