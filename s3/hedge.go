package s3

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/interlock-go/lock/internal/base/rtt"
	"github.com/interlock-go/lock/internal/storekit/httpconn"
	"github.com/interlock-go/lock/internal/storekit/lease"
)

const (
	minHedgeDelay = 50 * time.Millisecond
	maxHedgeDelay = 250 * time.Millisecond // on a fast network
	maxCopies     = 3                      // in flight, for all writes of a Locker together
	// slowPeriod is how long the server counts as slow after a write has succeeded before its copy.
	slowPeriod = 30 * time.Second
)

// hedging decides when a write gets a copy.
type hedging struct {
	writes rtt.Estimator
	copies chan struct{} // a semaphore
	slow   atomic.Pointer[slowWrite]
}

// slowWrite is a write that was due for a copy, but did not need one.
type slowWrite struct{ began, ended time.Time }

func (h *hedging) delay() time.Duration {
	mean, deviation := h.writes.Smoothed()
	// An outage raises the mean for a long time, so the shortest recent write bounds the delay.
	delay := min(max(minHedgeDelay, 2*mean+4*deviation), max(maxHedgeDelay, 8*h.writes.Min()))
	if slow := h.slow.Load(); slow != nil && time.Since(slow.ended) < slowPeriod {
		return max(delay, 2*slow.ended.Sub(slow.began))
	}
	return delay
}

// putHedged sends copies of a write that takes much longer than usual, as Amazon advises.
// SeaweedFS needs that: it lets a write sleep for a second if it overlaps another to the same object.
//
// A failure counts only once no request is pending, or another write has won: a copy conflicts
// with its own original if that was applied but is not confirmed yet.
func (b *bucket) putHedged(ctx context.Context, c *lease.Change) (lease.Receipt, error) {
	type result struct {
		lease.Receipt
		err  error
		lost bool
	}
	results := make(chan result, 1+maxCopies)
	write := func() (r result) {
		r.Receipt, r.err = httpconn.Do(ctx, b.monitor, func(ctx context.Context) (lease.Receipt, error) { return b.putOnce(ctx, c) })
		return r
	}
	began, delay := time.Now(), b.hedging.delay()
	go func() {
		r := write()
		if r.Version != "" && ctx.Err() == nil && time.Since(began) > delay {
			b.hedging.slow.Store(&slowWrite{began, time.Now()})
		}
		results <- r
	}()
	waiting, cancel := context.WithCancel(ctx)
	defer cancel()
	due := time.After(delay)
	var semaphore chan struct{} // nil unless a copy is due
	for copies, pending := 0, 1; ; {
		select {
		case <-due:
			semaphore = b.hedging.copies
		case semaphore <- struct{}{}:
			copies, pending, semaphore = copies+1, pending+1, nil
			if copies < maxCopies {
				due = time.After(delay << (copies - 1))
			}
			go func() {
				defer func() { <-b.hedging.copies }()
				r := write()
				r.lost = r.err == nil && r.Version == "" && waiting.Err() == nil && b.hasLost(ctx, c)
				results <- r
			}()
		case r := <-results:
			pending, due, semaphore = pending-1, nil, nil
			if r.Version != "" || r.lost || pending == 0 {
				r.InDoubt = copies > 0
				return r.Receipt, r.err
			}
		case <-waiting.Done():
			return lease.Receipt{}, ctx.Err()
		}
	}
}

// hasLost reports whether the object is now another writer's. That one may have built on c. A
// renewal has no time to start over, so it has lost only if the object lacks its effect.
func (b *bucket) hasLost(ctx context.Context, c *lease.Change) bool {
	o, err := httpconn.Do(ctx, b.monitor, func(ctx context.Context) (object, error) { return b.getOnce(ctx, c.Key) })
	if err != nil || o.Version == c.Version || o.Data == c.Data {
		return false
	}
	if !c.Renewal {
		return true
	}
	record, err := lease.Decode(o.Data)
	return err == nil && slices.ContainsFunc(record.Holders, func(stored lease.Entry) bool {
		return slices.ContainsFunc(c.Holders, func(e lease.Entry) bool { return e.ID == stored.ID && e.Until > stored.Until })
	})
}
