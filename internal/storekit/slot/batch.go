package slot

import (
	"context"
	"iter"
	"slices"
	"sync"

	"github.com/interlock-go/lock/driver"
)

// sendFunc passes claims to the store, and returns when they have their answers.
type sendFunc func(...*driver.Claim)

// batch answers the claims for slots of one call. Each takes several steps at the store, and
// they share the calls of each step, so many cost as many round trips as the longest alone.
type batch struct {
	store  driver.Store
	traits driver.Traits
}

// run sets the Answer of each claim to the result of answer. The calls of answer are
// coroutines, so they must block nowhere but in send.
func (b batch) run(ctx context.Context, claims []*driver.Claim, answer func(sendFunc, *driver.Claim) driver.Answer) {
	if len(claims) == 1 {
		claims[0].Answer = answer(func(requests ...*driver.Claim) { b.send(ctx, requests) }, claims[0])
		return
	}
	running := make([]func() ([]*driver.Claim, bool), len(claims))
	for i, c := range claims {
		running[i], _ = iter.Pull(func(yield func([]*driver.Claim) bool) { // each runs to its end
			c.Answer = answer(func(requests ...*driver.Claim) {
				if len(requests) > 0 {
					yield(requests)
				}
			}, c)
		})
	}
	for len(running) > 0 {
		var step []*driver.Claim
		unfinished := running[:0]
		for _, next := range running {
			if requests, ok := next(); ok {
				step, unfinished = append(step, requests...), append(unfinished, next)
			}
		}
		running = unfinished
		b.send(ctx, step)
	}
}

// send passes requests to the store, in as few calls as its Traits allow.
func (b batch) send(ctx context.Context, requests []*driver.Claim) {
	var calls [][]*driver.Claim
	now := driver.Now()
	for _, r := range requests {
		r.Sent, r.Answer = now, driver.Answer{}
		if i := slices.IndexFunc(calls, func(call []*driver.Claim) bool { return b.fits(call, r) }); i >= 0 {
			calls[i] = append(calls[i], r)
		} else {
			calls = append(calls, []*driver.Claim{r})
		}
	}
	if len(calls) == 0 {
		return
	}
	var rest sync.WaitGroup
	defer rest.Wait()
	for _, call := range calls[1:] {
		rest.Go(func() { b.store.Do(ctx, call) })
	}
	b.store.Do(ctx, calls[0])
}

// fits reports whether r may join a call. As in package lock, renewals have calls of their own.
func (b batch) fits(call []*driver.Claim, r *driver.Claim) bool {
	return len(call) < b.traits.Batch && (call[0].Op == driver.Renew) == (r.Op == driver.Renew) &&
		(b.traits.SameName || !slices.ContainsFunc(call, func(other *driver.Claim) bool { return other.Name == r.Name }))
}
