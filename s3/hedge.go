package s3

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/interlock-go/lock/internal/base/rtt"
	"github.com/interlock-go/lock/internal/stores/lease"
)

const (
	minHedgeDelay = 50 * time.Millisecond
	maxHedgeDelay = 250 * time.Millisecond // on a fast network
	maxCopies     = 3                      // of all unanswered writes of a Locker together
)

// hedging decides when a write gets a copy.
type hedging struct {
	writes rtt.Estimator
	copies chan struct{} // a semaphore
	last   atomic.Int64  // the duration of the last successful write, which shows at once that the server is slow
}

func (h *hedging) delay() time.Duration {
	mean, deviation := h.writes.Smoothed()
	// An outage raises the mean for a long time, so the shortest recent write bounds the delay.
	delay := min(max(minHedgeDelay, 2*mean+4*deviation), max(maxHedgeDelay, 8*h.writes.Min()))
	return max(delay, 2*time.Duration(h.last.Load()))
}

// putHedged sends copies of a write that takes much longer than usual, as Amazon advises.
// SeaweedFS needs that: it lets a write sleep for two seconds if it overlaps another to the same object.
//
// A failure counts only once no request is pending, or another write has won: a copy conflicts
// with its own original if that was applied but is not confirmed yet.
func (b *bucket) putHedged(ctx context.Context, c *lease.Change) (lease.Receipt, error) {
	type result struct {
		lease.Receipt
		err  error
		took time.Duration
		lost bool
	}
	h, results := &b.hedging, make(chan result, 1+maxCopies)
	waiting, cancel := context.WithCancel(ctx)
	defer cancel()
	var copies atomic.Int64
	defer func() {
		for range copies.Load() {
			<-h.copies
		}
	}()
	write := func() {
		sent := time.Now()
		receipt, err := b.monitor.Do(ctx, func(ctx context.Context) (lease.Receipt, error) { return b.putOnce(ctx, c) })
		inDoubt := err == nil && receipt.Version == "" && copies.Load() > 0 && waiting.Err() == nil
		results <- result{receipt, err, time.Since(sent), inDoubt && b.hasLost(ctx, c)}
	}
	began, delay := time.Now(), h.delay()
	go write()
	due := time.After(delay)
	var semaphore chan struct{} // nil unless a copy is due
	for pending := 1; ; {
		select {
		case <-due:
			semaphore = h.copies
		case semaphore <- struct{}{}:
			semaphore = nil
			if early := h.delay() - time.Since(began); early > 0 { // the server has turned out to be slow
				<-h.copies
				due = time.After(early)
				continue
			}
			pending++
			if n := copies.Add(1); n < maxCopies {
				due = time.After(delay << (n - 1))
			}
			go write()
		case r := <-results:
			pending, due, semaphore = pending-1, nil, nil
			if r.Version != "" {
				h.last.Store(int64(r.took))
			}
			if r.Version != "" || r.lost || pending == 0 {
				r.InDoubt = copies.Load() > 0
				return r.Receipt, r.err
			}
		case <-waiting.Done():
			return lease.Receipt{}, ctx.Err()
		}
	}
}

// hasLost reports whether the object is now another writer's. That one may have built on c. A
// renewal has no time to start over, so it has lost only if the object proves that c was not applied.
func (b *bucket) hasLost(ctx context.Context, c *lease.Change) bool {
	o, err := b.monitor.Do(ctx, func(ctx context.Context) (object, error) { return b.getOnce(ctx, c.Key) })
	if err != nil || o.Version == c.Version || o.Data == c.Data {
		return false
	}
	if !c.Renewal {
		return true
	}
	record, err := lease.Decode(o.Data)
	if err != nil {
		return false
	}
	if own, err := lease.Decode(c.Data); err == nil && record.Seq == own.Seq {
		return true // another write has replaced the same version, such as a second renewal of the lock
	}
	return slices.ContainsFunc(record.Holders, func(stored lease.Entry) bool {
		return slices.ContainsFunc(c.Holders, func(e lease.Entry) bool { return e.ID == stored.ID && e.Until > stored.Until })
	})
}
