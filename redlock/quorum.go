package redlock

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/ctxvalues"
	"github.com/interlock-go/lock/redlock/internal/voters"
)

// poll calls ask for all servers at once. It returns when decided says that the missing
// answers change nothing, or when ctx or bound is done; ask still handles the answers that
// come later. early reports whether poll returned before the last answer because of
// decided.
func (s *store) poll(ctx, bound context.Context, ask func(i int), decided func() bool) (early bool) {
	answers := make(chan struct{}, len(s.nodes))
	for i := range s.nodes {
		s.workers.Go(func() {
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

// pollTimed is poll for requests that take or confirm locks. The ctx of ask is canceled after
// roundTimeout, or minorityWait after the result is decided or settled: the other servers should
// get the request too.
func (s *store) pollTimed(ctx context.Context, ask func(ctx context.Context, i int), decided func() (decided, settled bool)) (early bool) {
	life := ctxvalues.With(s.life, ctx)
	defer life.Source.Detach()
	wanted, cancel := context.WithCancel(life)
	timer := time.AfterFunc(s.roundTimeout(), cancel)
	var finished atomic.Int32
	finish := func() {
		if int(finished.Add(1)) > len(s.nodes) { // each ask, and this call
			timer.Stop()
			cancel()
		}
	}
	defer finish()
	defer timer.Reset(s.minorityWait)
	return s.poll(ctx, wanted, func(i int) {
		ask(wanted, i)
		finish()
	}, func() bool {
		decided, settled := decided()
		if settled {
			timer.Reset(s.minorityWait)
		}
		return decided
	})
}

// askAll calls ask for all servers at once, and returns the error of each. Once a majority has
// succeeded, askAll waits for the other servers as long as the majority took, plus the greater of a
// second and NodeTimeout, but at most half the time that ctx has left. A call may outlast askAll.
func (s *store) askAll(ctx context.Context, ask func(context.Context, *node) error) []error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type result struct {
		i   int
		err error
	}
	results := make(chan result, len(s.nodes))
	began := time.Now()
	for i, n := range s.nodes {
		go func() { results <- result{i, ask(ctx, n)} }()
	}
	errs := slices.Repeat([]error{fmt.Errorf("%w: request timed out", driver.ErrUnavailable)}, len(s.nodes))
	var enough <-chan time.Time
	var succeeded int
	for range s.nodes {
		select {
		case r := <-results:
			errs[r.i] = r.err
			if r.err == nil {
				succeeded++
			}
			if succeeded == s.quorum && enough == nil {
				wait := time.Since(began) + max(time.Second, s.o.NodeTimeout)
				if deadline, ok := ctx.Deadline(); ok {
					wait = min(wait, time.Until(deadline)/2)
				}
				enough = time.After(wait)
			}
		case <-enough:
			return errs
		case <-ctx.Done():
			return errs
		}
	}
	return errs
}

// gather is askAll for calls with a result, which is the zero value where they fail.
func (s *store) gather[T any](ctx context.Context, ask func(context.Context, *node) (T, error)) ([]T, []error) {
	written := make([]T, len(s.nodes))
	results := make([]T, len(s.nodes))
	errs := s.askAll(ctx, func(ctx context.Context, n *node) (err error) {
		written[n.i], err = ask(ctx, n)
		return err
	})
	for i, err := range errs {
		if err == nil { // any other call may still be under way
			results[i] = written[i]
		}
	}
	return results, errs
}

// askMajority calls ask for all servers at once. It returns the errors unless ask succeeds for a
// majority.
func (s *store) askMajority(ctx context.Context, ask func(context.Context, *node) error) error {
	errs := s.askAll(ctx, ask)
	for i, err := range errs {
		if err != nil {
			errs[i] = fmt.Errorf("%s: %w", s.nodes[i].Addr, err)
		}
	}
	failed := slices.DeleteFunc(errs, func(err error) bool { return err == nil })
	if len(s.nodes)-len(failed) >= s.quorum {
		return nil
	}
	err := errors.Join(failed...)
	someTemporary := errors.Is(err, driver.ErrUnavailable)
	somePermanent := errors.Is(err, lock.ErrRefused) || errors.Is(err, driver.ErrUnsupported)
	if someTemporary && somePermanent {
		return s.quorumError("no majority has answered", failed)
	}
	return err
}

// maxServers is the number of bits in vote.yes.
const maxServers = 64

// quorumOf returns how many of the configured servers are a majority, whether they are reachable or not.
func quorumOf(servers int) int { return servers/2 + 1 }

// majority reports whether the servers in yes, given as bits, are a majority. A server
// whose clock jumped has no vote.
func (s *store) majority(yes uint64, j *voters.Comparison) bool {
	for i := range s.nodes {
		if yes&(1<<i) != 0 && !s.clocks.Steady(j, i) {
			yes &^= 1 << i
		}
	}
	return s.votes(yes) >= s.quorum
}

// votes counts the servers in yes, given as bits. A server under two addresses has one
// vote.
func (s *store) votes(yes uint64) (n int) {
	for i, at := range s.nodes {
		if yes&(1<<i) == 0 {
			continue
		}
		alreadyCounted := slices.ContainsFunc(s.nodes[:i], func(other *node) bool {
			return yes&(1<<other.i) != 0 && other.Quarantine.Is(at.Quarantine)
		})
		if !alreadyCounted {
			n++
		}
	}
	return n
}
