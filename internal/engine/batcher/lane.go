package batcher

import (
	"context"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/ctxvalues"
	"github.com/interlock-go/lock/internal/base/rtt"
	"github.com/interlock-go/lock/internal/base/tasks"
	"github.com/interlock-go/lock/internal/contract"
)

const (
	// slowCallAge is the age at which a call stops counting towards Limit.Calls, because its
	// connection may be dead. Another call may then begin, up to Limit.WithSlow in all.
	slowCallAge = 250 * time.Millisecond
	// maxSlowCallAge is how far that age grows for a server that answers every call late. Such a
	// server is busy, and more calls would not help.
	maxSlowCallAge = time.Second
	// singleCallSlowAge replaces slowCallAge if Limit.Calls is 1, so that a caller does not wait
	// long for somebody else's call to a distant server.
	singleCallSlowAge = 20 * time.Millisecond
	// stuckAfter is how long after its timeout a call counts as stuck.
	stuckAfter = time.Second
	// replyGrace is how much longer a caller waits for an answer after its ctx has ended:
	// the answer may say who holds the lock.
	replyGrace = 50 * time.Millisecond
)

// lane contains the queues and the calls of one server.
type lane struct {
	store     driver.Store
	batches   bool // a call may have several claims
	limit     Limit
	server    string             // see contract.Sharded
	pipelined contract.Pipelined // nil unless calls may begin beyond limit
	slowAge   time.Duration      // slowCallAge or singleCallSlowAge
	orphan    func(owner any)
	life      context.Context
	workers   *tasks.Pool[*call]
	maxInline int64        // the maximum number of concurrent inline calls
	inline    atomic.Int64 // the number of inline calls in flight
	busy      atomic.Bool  // shared calls are under way: joining the next is cheaper than a call alone
	behind    atomic.Bool  // renewals wait for a Limited store, although it answers
	yieldsTo  *lane        // the lane of the renewals, which has priority while it is behind; or nil
	sent      atomic.Int64 // counts the requests that were queued
	dones     sync.Pool    // channels for Do. Each lane has its own: one from a synctest bubble must stay in it

	mu        sync.Mutex
	waiting   backlog       // requests that wait for a call
	inFlight  []*call       // calls under way, without those that are stuck
	gathering int           // workers in gather; each begins calls when it is done
	watching  bool          // a timer will look for stuck calls
	rtt       rtt.Estimator // how long calls take until the store answers
	deadlines []deadline    // Contexts of the latest calls
}

// deadline is a Context that calls share if they begin soon after each other: to make one
// for each call would cost too much.
type deadline struct {
	context.Context
	timeout time.Duration
	since   time.Time
}

func newLane(life context.Context, store driver.Store, t driver.Traits, limit Limit, orphan func(owner any)) *lane {
	b := &lane{
		store: store, batches: t.Batch > 1, limit: limit, slowAge: slowCallAge, orphan: orphan, life: life,
		waiting: newBacklog(max(t.Batch, 1), t.SameName),
		dones:   sync.Pool{New: func() any { return make(chan error, 1) }},
	}
	b.rtt.PeakDecay = 2
	b.workers = tasks.NewPool(life, b.work)
	if t.Prompt {
		b.maxInline = int64(limit.Calls)
	}
	if p, ok := store.(contract.Pipelined); ok && !b.isLimited() {
		b.pipelined = p
	}
	if limit.Calls == 1 {
		b.slowAge = singleCallSlowAge
	}
	return b
}

func (b *lane) send(requests ...*Request) {
	b.mu.Lock()
	for _, r := range requests {
		b.waiting.push(r)
	}
	b.sent.Add(int64(len(requests)))
	switch {
	case b.gathering > 0: // that worker sends them
	case len(b.inFlight) >= b.limit.Calls && b.canPipeline():
		b.gathering++ // a burst must not use up the calls with one request each
		b.workers.Go(nil)
	default:
		b.dispatch()
	}
	b.mu.Unlock()
}

func (b *lane) do(ctx, quit context.Context, r *Request) error {
	if b.doInline(ctx, quit, r) {
		return nil
	}
	r.Values.Attach(ctx)
	defer r.Values.Detach()
	r.done = b.dones.Get().(chan error)
	b.send(r)
	var err error
	select {
	case err = <-r.done:
		if err == nil {
			b.dones.Put(r.done)
		}
		return err
	case <-ctx.Done():
		err = ctx.Err()
		timer := time.NewTimer(replyGrace)
		defer timer.Stop()
		select {
		case err := <-r.done:
			return err
		case <-timer.C:
		}
	case <-quit.Done():
		err = context.Canceled
	}
	if !b.leave(r) {
		return <-r.done // it completed at the same moment
	}
	return err
}

// leave abandons a request. It returns false if the request has its answer already.
func (b *lane) leave(r *Request) bool {
	b.mu.Lock()
	if r.queued {
		r.queue.remove(r)
		b.mu.Unlock()
		b.orphan(r.Owner) // nothing was sent this time
		return true
	}
	defer b.mu.Unlock()
	if r.abandoned || len(r.done) > 0 {
		return false
	}
	r.abandoned = true
	return true
}

// call is one call of the store.
type call struct {
	requests []*Request
	claims   []*driver.Claim
	ctx      context.Context
	began    time.Time
	end      time.Time // ctx ends by then
	split    bool      // it is slow, and its names were passed to backlog.split
	renews   bool      // its claims are renewals; only the store may read the claims during the call
	alone    struct {  // memory for a call with one request, as most are
		request [1]*Request
		claim   [1]*driver.Claim
		ctx     ctxvalues.Context
	}
}

// dispatch starts calls as long as requests wait and there is capacity. b.mu is held.
func (b *lane) dispatch() {
	for c := b.nextBatch(); c != nil; c = b.nextBatch() {
		b.workers.Go(c)
	}
}

// hasCapacity reports whether another call may begin. b.mu is held.
func (b *lane) hasCapacity() bool {
	switch {
	case b.yieldsTo != nil && b.yieldsTo.behind.Load():
		return len(b.inFlight) == 0
	case len(b.inFlight) < b.limit.Calls, b.canPipeline():
		return true
	case len(b.inFlight) >= b.limit.WithSlow:
		return false
	}
	now := time.Now()
	slowAge := b.slowAge
	// A Prompt store that allows one call uses one session, in which further calls would only queue.
	if b.limit.Calls > 1 || b.maxInline > 0 {
		slowAge = b.slowAfter(slowAge)
	}
	recent := 0
	for _, c := range b.inFlight {
		if now.Sub(b.lastProgress(c)) < slowAge {
			recent++
		}
	}
	return recent < b.limit.Calls
}

// slowAfter returns the age from which a call is slow for this server. b.mu is held.
func (b *lane) slowAfter(least time.Duration) time.Duration {
	if b.isLimited() { // further calls would only queue in a Limited store, however late it answers
		least = max(least, 2*b.rtt.Last())
	}
	return max(least, min(2*b.rtt.Peak(), maxSlowCallAge))
}

// nextBatch makes a call of the requests that are first in the queues. It returns nil if there are
// none, or there is no capacity. b.mu is held.
func (b *lane) nextBatch() *call {
	for b.waiting.len() > 0 && b.hasCapacity() {
		c := new(call)
		c.requests = b.waiting.nextBatch(c.alone.request[:0], b.limit.exclusive, b.busyDelay)
		if len(c.requests) > 0 {
			b.startBatch(c)
			return c
		}
	}
	renewalsWait := b.isLimited() && b.waiting.len() > 0
	b.behind.Store(renewalsWait && time.Since(b.waiting.lastAnswer) < b.slowAfter(slowCallAge))
	return nil
}

// startBatch gives a call its Context, and counts it as under way. b.mu is held.
func (b *lane) startBatch(c *call) {
	timeout := time.Duration(0)
	for _, r := range c.requests {
		timeout = max(timeout, r.Timeout)
	}
	c.began = time.Now()
	c.renews = c.requests[0].Claim.Op == driver.Renew
	c.ctx, c.end = b.sharedContext(c.began, timeout)
	if len(c.requests) == 1 {
		c.alone.ctx = ctxvalues.Context{Context: c.ctx, Source: &c.requests[0].Values}
		c.ctx = &c.alone.ctx
	}
	b.inFlight = append(b.inFlight, c)
	b.busy.Store(true)
	if !b.watching {
		b.watching = true
		time.AfterFunc(b.slowAge, b.watch)
	}
}

// sharedContext returns a Context that expires after timeout, or up to a quarter of it later, and
// the time at which it expires. b.mu is held.
func (b *lane) sharedContext(now time.Time, timeout time.Duration) (context.Context, time.Time) {
	for i := 0; i < len(b.deadlines); i++ {
		d := b.deadlines[i]
		switch {
		case now.Sub(d.since) > d.timeout/4:
			b.deadlines = slices.Delete(b.deadlines, i, i+1)
			i--
		case d.timeout == timeout:
			return d.Context, d.since.Add(timeout + timeout/4)
		}
	}
	ctx, cancel := context.WithTimeout(b.life, timeout+timeout/4)
	context.AfterFunc(ctx, cancel)
	b.deadlines = append(b.deadlines, deadline{ctx, timeout, now})
	return ctx, now.Add(timeout + timeout/4)
}

// work sends c, and then further calls while requests wait. If c is nil, it gathers the first call.
func (b *lane) work(c *call) {
	if c == nil {
		c = b.gather(b.sent.Load() + int64(b.waiting.size[levelFull]))
	}
	for c != nil {
		c.claims = slices.Grow(c.alone.claim[:0], len(c.requests))
		now := driver.Now() // trust counts from here, so it must precede the call
		for _, r := range c.requests {
			r.Claim.Sent = now
			r.Claim.Answer = driver.Answer{}
			c.claims = append(c.claims, &r.Claim)
		}
		b.store.Do(c.ctx, c.claims)
		c = b.complete(c)
	}
}

// complete delivers the answers of c, and returns the next call for the same goroutine, or nil.
func (b *lane) complete(c *call) *call {
	b.mu.Lock()
	failed := func(c *driver.Claim) bool { return c.State == driver.Unknown || c.Err != nil }
	if !slices.ContainsFunc(c.claims, failed) {
		b.rtt.Observe(time.Since(c.began))
	}
	b.waiting.completed(c.requests, c.began, c.ctx.Err() != nil)
	gathers := len(c.requests) > 1 && !c.renews
	enough := b.sent.Load() + int64(len(c.requests)) // one further request from each caller
	if gathers {
		b.gathering++
	}
	completed, orphans := c.wakeCallers()
	b.retire(c)
	b.mu.Unlock()
	for _, r := range completed {
		r.OnDone(&r.Claim)
	}
	for _, o := range orphans {
		b.orphan(o)
	}
	if gathers {
		return b.gather(enough)
	}
	if b.batches {
		runtime.Gosched() // the caller may have a claim for the next call
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.gathering > 0 {
		return nil
	}
	return b.nextCall()
}

// wakeCallers wakes the callers that wait in Do. It returns the requests whose OnDone must be called,
// and the owners of the abandoned requests. It overwrites c.requests. lane.mu is held.
func (c *call) wakeCallers() (completed []*Request, orphans []any) {
	completed = c.requests[:0]
	for _, r := range c.requests {
		switch {
		case r.abandoned && r.done != nil:
			orphans = append(orphans, r.Owner)
		case r.abandoned: // a renewal whose OnDone has received ErrStuck
		case r.done != nil:
			r.done <- nil // from now on its caller may use r again
		default:
			completed = append(completed, r)
		}
	}
	return completed, orphans
}

// nextCall returns a call for this worker, or nil, and starts further ones. b.mu is held.
func (b *lane) nextCall() *call {
	if next := b.nextBatch(); next != nil {
		b.dispatch()
		return next
	}
	b.busy.Store(len(b.inFlight) > 0)
	return nil
}

// retire removes c from the calls under way, if it is still there. b.mu is held.
func (b *lane) retire(c *call) {
	if i := slices.Index(b.inFlight, c); i >= 0 {
		b.inFlight = slices.Delete(b.inFlight, i, i+1)
	}
}

// watch starts calls in place of slow calls, and abandons stuck calls. A caller of Do then gets
// ErrStuck. So does OnDone of a renewal, with a separate Claim, because renewals may overlap. Any
// other request completes only when the store returns, because no second call may use its Data.
func (b *lane) watch() {
	var stuck []*Request
	b.mu.Lock()
	for _, c := range slices.Clone(b.inFlight) {
		if !c.split && time.Since(b.lastProgress(c)) >= b.slowAfter(slowCallAge) {
			c.split = true // now, since a renewal is repeated before its call has timed out
			b.waiting.split(c.requests, c.began)
		}
		if time.Since(c.end) < stuckAfter {
			continue
		}
		b.retire(c)
		for _, r := range c.requests {
			awaited := !r.abandoned && len(r.done) == 0
			mayFailEarly := r.done != nil || c.renews
			if awaited && mayFailEarly {
				r.abandoned = true
				stuck = append(stuck, r)
			}
		}
	}
	b.dispatch()
	b.watching = len(b.inFlight) > 0
	b.busy.Store(b.watching)
	if b.watching {
		time.AfterFunc(b.slowAge, b.watch)
	}
	b.mu.Unlock()
	for _, r := range stuck {
		if r.done != nil {
			r.done <- ErrStuck
		} else {
			r.OnDone(&driver.Claim{Sent: driver.Now(), Answer: driver.Answer{Err: ErrStuck}})
		}
	}
}
