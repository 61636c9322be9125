package batcher

import (
	"context"
	"slices"
	"sort"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/contract"
)

// slowRenewals is Limit.WithSlow for each call that a Limited store can serve.
const slowRenewals = 16

// NewForRenewals returns the Batcher for a store's renewals. While they wait for a Limited store,
// others makes only one call at a time. others must not be in use yet.
func NewForRenewals(life context.Context, store driver.Store, t driver.Traits, others *Batcher) *Batcher {
	limit := Limit{Calls: 256, WithSlow: 4096}
	if s, ok := store.(contract.Limited); ok {
		limit.Calls, limit.exclusive = s.RenewalLimit()
		limit.WithSlow = slowRenewals * limit.Calls
	}
	b := New(life, store, t, limit, func(any) {})
	others.common.yieldsTo = b.common
	return b
}

// Renewal is a Request that is useless after its deadline.
type Renewal struct {
	Request

	Deadline driver.Instant // an answer is needed by then
	// OnSend is called when its turn has come, and returns false to drop it, without OnDone. If
	// the server is busy, delay is how long the answer may take. OnSend must not use the Batcher.
	OnSend func(r *Renewal, now driver.Instant, delay time.Duration) bool
}

// Renew is Send for renewals. The earliest deadline goes first.
func (b *Batcher) Renew(renewals []*Renewal) {
	byLane := make(map[*lane][]*Renewal)
	for _, r := range renewals {
		l := b.laneOf(&r.Request)
		byLane[l] = append(byLane[l], r)
	}
	for l, own := range byLane {
		l.mu.Lock()
		for _, r := range own {
			l.waiting.renewals[l.waiting.levelOf(&r.Request)].push(r)
		}
		l.dispatch()
		l.mu.Unlock()
	}
}

// isLimited reports whether the lane sends the renewals of a Limited store.
func (b *lane) isLimited() bool { return b.limit.exclusive > 0 }

// lastProgress returns the time from which the age of c is measured. While a Limited store answers
// calls that are about as old as c or older, c is not slow: it waits for its turn. b.mu is held.
func (b *lane) lastProgress(c *call) time.Time {
	if !b.isLimited() {
		return c.began
	}
	q := &b.waiting
	lastDuration := q.lastAnswer.Sub(q.lastAsked)
	overtaken := q.lastAsked.Sub(c.began) > lastDuration
	if q.lastAnswer.After(c.began) && !overtaken {
		return q.lastAnswer
	}
	return c.began
}

// busyDelay returns how long the next call may take, or 0 if the server has capacity to spare.
// b.mu is held.
func (b *lane) busyDelay() time.Duration {
	if len(b.inFlight)+1 < b.limit.Calls {
		return 0
	}
	return b.rtt.Last() * 3 / 2
}

// renewalQueue is sorted by Deadline.
type renewalQueue struct{ all []*Renewal }

// firstAfter returns the index of the first renewal with a later deadline.
func (q *renewalQueue) firstAfter(t driver.Instant) int {
	return sort.Search(len(q.all), func(i int) bool { return q.all[i].Deadline.Mono() > t.Mono() })
}

func (q *renewalQueue) push(r *Renewal) { q.all = slices.Insert(q.all, q.firstAfter(r.Deadline), r) }

// pop removes the most urgent renewal that can be answered in time. A server that cannot keep up
// would otherwise answer each one just too late. Expired ones go first, to be dropped.
func (q *renewalQueue) pop(now driver.Instant, delay time.Duration) *Renewal {
	i := 0
	if !q.all[0].Deadline.Reached(now) {
		i = min(q.firstAfter(now.Add(delay)), len(q.all)-1)
	}
	r := q.all[i]
	copy(q.all[1:], q.all[:i])
	q.all[0] = nil
	q.all = q.all[1:]
	if len(q.all) == 0 {
		q.all = nil
	}
	return r
}

// admit moves up to size renewals to next. exclusive limits how many of them are for exclusive locks,
// and delay is how long the server may take to answer.
func (q *renewalQueue) admit(next *queue, size, exclusive int, delay time.Duration) {
	now := driver.Now()
	for len(q.all) > 0 && size > 0 && exclusive > 0 {
		r := q.pop(now, delay)
		if !r.OnSend(r, now, 2*delay) { // a late renewal needs a read before its write
			continue
		}
		next.push(&r.Request)
		size--
		if r.Claim.Others == 0 {
			exclusive--
		}
	}
}
