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
func (st *store) poll(ctx, bound context.Context, ask func(i int), decided func() bool) (early bool) {
	answers := make(chan struct{}, len(st.nodes))
	for i := range st.nodes {
		st.workers.Go(func() {
			ask(i)
			answers <- struct{}{}
		})
	}
	for n := range st.nodes {
		select {
		case <-answers:
			if decided() {
				return n < len(st.nodes)-1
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
func (st *store) pollTimed(ctx context.Context, ask func(ctx context.Context, i int), decided func() (decided, settled bool)) (early bool) {
	life := ctxvalues.With(st.life, ctx)
	defer life.Source.Detach()
	wanted, cancel := context.WithCancel(life)
	timer := time.AfterFunc(st.roundTimeout(), cancel)
	var finished atomic.Int32
	finish := func() {
		if int(finished.Add(1)) > len(st.nodes) { // each ask, and this call
			timer.Stop()
			cancel()
		}
	}
	defer finish()
	defer timer.Reset(st.minorityWait)
	return st.poll(ctx, wanted, func(i int) {
		ask(wanted, i)
		finish()
	}, func() bool {
		decided, settled := decided()
		if settled {
			timer.Reset(st.minorityWait)
		}
		return decided
	})
}

// askAll calls ask for all servers at once, and returns the error of each. Once a majority has
// succeeded, askAll waits for the other servers as long as the majority took, plus the greater of a
// second and NodeTimeout, but at most half the time that ctx has left. A call may outlast askAll.
func (st *store) askAll(ctx context.Context, ask func(context.Context, *node) error) []error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type result struct {
		i   int
		err error
	}
	results := make(chan result, len(st.nodes))
	began := time.Now()
	for i, n := range st.nodes {
		go func() { results <- result{i, ask(ctx, n)} }()
	}
	errs := slices.Repeat([]error{fmt.Errorf("%w: request timed out", driver.ErrUnavailable)}, len(st.nodes))
	var enough <-chan time.Time
	var succeeded int
	for range st.nodes {
		select {
		case r := <-results:
			errs[r.i] = r.err
			if r.err == nil {
				succeeded++
			}
			if succeeded == st.quorum && enough == nil {
				wait := time.Since(began) + max(time.Second, st.o.NodeTimeout)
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
func (st *store) gather[T any](ctx context.Context, ask func(context.Context, *node) (T, error)) ([]T, []error) {
	written := make([]T, len(st.nodes))
	results := make([]T, len(st.nodes))
	errs := st.askAll(ctx, func(ctx context.Context, n *node) (err error) {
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
func (st *store) askMajority(ctx context.Context, ask func(context.Context, *node) error) error {
	errs := st.askAll(ctx, ask)
	for i, err := range errs {
		if err != nil {
			errs[i] = fmt.Errorf("%s: %w", st.nodes[i].Addr, err)
		}
	}
	failed := slices.DeleteFunc(errs, func(err error) bool { return err == nil })
	if len(st.nodes)-len(failed) >= st.quorum {
		return nil
	}
	err := errors.Join(failed...)
	someTemporary := errors.Is(err, driver.ErrUnavailable)
	somePermanent := errors.Is(err, lock.ErrRefused) || errors.Is(err, driver.ErrUnsupported)
	if someTemporary && somePermanent {
		return st.quorumError("no majority has answered", failed)
	}
	return err
}

// maxServers is the number of bits in vote.yes.
const maxServers = 64

// quorumOf returns how many of the configured servers are a majority, whether they are reachable or not.
func quorumOf(servers int) int { return servers/2 + 1 }

// majority reports whether the servers in yes, given as bits, are a majority. A server
// whose clock jumped has no vote.
func (st *store) majority(yes uint64, j *voters.Comparison) bool {
	for i := range st.nodes {
		if yes&(1<<i) != 0 && !st.clocks.Steady(j, i) {
			yes &^= 1 << i
		}
	}
	return st.votes(yes) >= st.quorum
}

// votes counts the servers in yes, given as bits. A server under two addresses has one
// vote.
func (st *store) votes(yes uint64) (n int) {
	for i, at := range st.nodes {
		if yes&(1<<i) == 0 {
			continue
		}
		alreadyCounted := slices.ContainsFunc(st.nodes[:i], func(other *node) bool {
			return yes&(1<<other.i) != 0 && other.Quarantine.Is(at.Quarantine)
		})
		if !alreadyCounted {
			n++
		}
	}
	return n
}
