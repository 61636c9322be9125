package redlock

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/interlock-go/lock/driver"
)

// store is the [driver.Store] of several servers.
type store struct {
	o        Options
	nodes    []*node
	quorum   int // of all that are configured
	clocks   *clocks
	owned    func() error
	all      []int        // the indexes of all nodes
	waits    atomic.Bool  // there has been a waiter, so there are subscriptions
	taking   atomic.Int64 // requests for locks that are under way
	readOnly bool         // a new connection writes no mark

	minorityWait time.Duration // how long a round waits for the rest once a majority has answered

	life  context.Context
	stop  context.CancelFunc
	crew  *crew
	quick *bound // Contexts for a sweeper's first attempt
}

var _ driver.Waiter = (*store)(nil)

// Traits implements [driver.Store].
func (s *store) Traits() driver.Traits {
	return driver.Traits{Guarantees: driver.Guarantees{
		Backend: "redlock", Fencing: driver.FencingNone, Ends: driver.EndsClock,
		MinTTL: minTTL, MaxTTL: s.o.MaxTTL, Extend: true,
		Survives: driver.FaultServer | driver.FaultPartition,
	}, Slack: 2 * time.Millisecond, Batch: perCall, Calls: 4, Prompt: true}
}

// Do implements [driver.Store].
func (s *store) Do(ctx context.Context, claims []*driver.Claim) {
	var takes, frees, renews []*driver.Claim
	for _, c := range claims {
		switch {
		case c.Op == driver.Take:
			takes = append(takes, c)
		case c.Op == driver.Free && c.Keep == 0:
			frees = append(frees, c)
		default:
			renews = append(renews, c)
		}
	}
	var others sync.WaitGroup
	do := func(what func(context.Context, []*driver.Claim), part []*driver.Claim) {
		if len(part) == len(claims) {
			what(ctx, part)
		} else if len(part) > 0 {
			others.Go(func() { what(ctx, part) })
		}
	}
	do(s.take, takes)
	do(s.free, frees)
	do(s.renew, renews)
	others.Wait()
}

// poll calls ask for all servers at once. It returns when decided says that the missing
// answers change nothing, or when ctx or bound ends; ask still handles the answers that
// come later. early reports whether poll returned before the last answer because of
// decided.
func (s *store) poll(ctx, bound context.Context, ask func(i int), decided func() bool) (early bool) {
	answers := make(chan struct{}, len(s.nodes))
	for i := range s.nodes {
		s.crew.run(func() {
			ask(i)
			answers <- struct{}{}
		})
	}
	for n := range s.nodes {
		select {
		case <-answers:
			if decided() {
				return n < len(s.nodes)-1
			}
		case <-bound.Done():
			return false
		case <-ctx.Done():
			return false
		}
	}
	return false
}

// askAll calls ask for all servers at once, and returns the error of each. Once a majority has
// succeeded, the others get as long again and a second. A call may outlast askAll.
func (s *store) askAll(ctx context.Context, ask func(context.Context, *node) error) []error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type result struct {
		i   int
		err error
	}
	results, began := make(chan result, len(s.nodes)), time.Now()
	for i, n := range s.nodes {
		go func() { results <- result{i, ask(ctx, n)} }()
	}
	errs := slices.Repeat([]error{fmt.Errorf("%w: no answer in time", driver.ErrUnavailable)}, len(s.nodes))
	var enough <-chan time.Time
	succeeded := 0
	for range s.nodes {
		select {
		case r := <-results:
			if errs[r.i] = r.err; r.err == nil {
				succeeded++
			}
			if succeeded == s.quorum && enough == nil {
				enough = time.After(time.Since(began) + max(time.Second, s.o.NodeTimeout))
			}
		case <-enough:
			return errs
		case <-ctx.Done():
			return errs
		}
	}
	return errs
}

// free lets the sweepers free the claims, and returns when nothing of them is left on a
// majority.
func (s *store) free(ctx context.Context, claims []*driver.Claim) {
	holds := make([]*hold, len(claims))
	for k, c := range claims {
		holds[k] = s.holdOf(c)
		holds[k].end()
	}
	for _, n := range s.nodes {
		n.sweeper.add(holds...)
	}
	for k, c := range claims {
		select {
		case <-holds[k].gone:
		case <-ctx.Done():
		}
		if c.Answer = holds[k].freeAnswer(); c.State == driver.Unknown && ctx.Err() != nil {
			c.Err = ctx.Err() // the servers may be well
		}
	}
}

// closeTimeout is how long Close waits for servers that hang.
const closeTimeout = 500 * time.Millisecond

// Close implements [driver.Store]. It still frees what was given back, as far as the
// servers answer. The rest ends by its time to live.
func (s *store) Close() error {
	defer time.AfterFunc(closeTimeout, s.stop).Stop()
	for s.taking.Load() > 0 && s.life.Err() == nil { // a slower server may yet grant what was released
		time.Sleep(time.Millisecond)
	}
	errs := make([]error, len(s.nodes)+1)
	var all sync.WaitGroup
	for i, n := range s.nodes {
		all.Go(func() { errs[i] = n.close() })
	}
	all.Wait()
	s.stop()
	if s.owned != nil {
		errs[len(s.nodes)] = s.owned()
	}
	return errors.Join(errs...)
}
