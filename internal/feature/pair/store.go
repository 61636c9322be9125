package pair

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/contract"
	"github.com/interlock-go/lock/internal/engine/fault"
	"github.com/interlock-go/lock/internal/feature/private"
)

// Store is a store that takes each lock from two Lockers.
type Store struct {
	sides      [2]side // in the order of Join's arguments
	guarantees driver.Guarantees
	ttlStep    time.Duration
	start      int            // the side whose lock is taken first
	sameKind   bool           // the stores are of the same kind, so other instances may use the other order
	outer      *private.Parts // of the pair's own Locker
	tokenBases [2]int64       // to be added to the tokens of each side; the Locker adds the first to either
	tokens     tokenSwitch

	// Of the side that is locked second.
	suspect   atomic.Bool  // it has not answered, so a try begins there
	grantTime atomic.Int64 // how long its latest grant took

	owned    bool        // the pair opened the sides
	distinct atomic.Bool // isOneStore has found two stores
}

// locks is the Data of a claim: its two locks.
type locks struct {
	handles [2]*lock.Handle // in the order of sides
	asked   int             // the side of the latest request
	halfway bool            // it has had a lock
	watches []func() bool
	wait    *pairWait // or nil
	waits   int       // how many the claim has begun
	waitErr error     // why the latest has failed; the next Take reports it

	bookkeeping bool // see MarkBookkeeping
}

var (
	_ contract.Pair          = (*Store)(nil)
	_ contract.DialReporter  = (*Store)(nil)
	_ contract.LabelReporter = (*locks)(nil)
	_ private.TwoStores      = (*Store)(nil)
	_ driver.Recorder        = (*Store)(nil)
)

// MarkBookkeeping implements [contract.Pair].
func (*Store) MarkBookkeeping(c *driver.Claim) { c.Data = &locks{bookkeeping: true} }

// IsLabelMissing answers for the lock that Inspect lists first.
func (ls *locks) IsLabelMissing(*driver.Claim) bool { return private.IsOwnerHidden(ls.handles[0]) }

// Traits has what both sides can promise.
func (s *Store) Traits() driver.Traits {
	return driver.Traits{Guarantees: s.guarantees, TTLStep: s.ttlStep, Tied: true} // the Close of either Locker frees its lock
}

// Do takes both locks one after the other, confirms both, or frees both.
func (s *Store) Do(ctx context.Context, claims []*driver.Claim) {
	c := claims[0]
	switch c.Op {
	case driver.Take:
		switch ls, _ := c.Data.(*locks); {
		case ls != nil && ls.wait != nil:
			s.checkWait(ctx, c, ls.wait)
		case ls != nil && ls.waitErr != nil:
			c.Answer = driver.Answer{State: driver.Gone, Err: ls.waitErr}
		default:
			s.try(ctx, c)
		}
	case driver.Renew:
		ls := c.Data.(*locks)
		s.each(ls, c, func(i int, h *lock.Handle) error { return s.sides[i].confirm(ctx, h, c.TTL) })
		if c.State == driver.Gone && c.Err == nil {
			c.Answer = ls.left()
		}
	case driver.Free:
		s.free(ctx, c)
	}
}

// Named replaces the outer text of an inner Locker's error with the store's name. The
// outer Locker adds the operation and the lock's name.
func (s *Store) Named(i int, err error) error {
	if err == nil {
		return nil
	}
	if inner := errors.Unwrap(err); inner != nil {
		err = inner
	}
	if retrying, ok := errors.AsType[fault.RetryingError](err); ok {
		err = retrying.Cause // the outer Locker says that too
	}
	return fmt.Errorf("%s: %w", s.sideName(i), err)
}

// sideName tells the two stores apart in errors and logs.
func (s *Store) sideName(i int) string {
	if s.sameKind && s.owned {
		return urlNames[i]
	}
	return s.sides[i].guarantees.Backend
}

// confirm asks the side's store whether h is still held.
func (s *side) confirm(ctx context.Context, h *lock.Handle, ttl time.Duration) error {
	if !s.guarantees.Extend {
		ttl = h.TTL()
	}
	return h.Extend(ctx, ttl)
}

// left returns a grant that lasts until the earlier deadline of the two locks.
func (ls *locks) left() driver.Answer {
	a := driver.Answer{State: driver.Granted, From: driver.Now()}
	end := ls.handles[0].Deadline()
	if other := ls.handles[1].Deadline(); other.Before(end) {
		end = other
	}
	a.Left = max(time.Until(end), time.Millisecond)
	return a
}

// watch calls lost when either lock is taken away. If a lock expires, the outer Locker
// notices that itself.
func (ls *locks) watch(s *Store, lost func(error)) {
	for i, h := range ls.handles {
		ctx := h.Context()
		ls.watches = append(ls.watches, context.AfterFunc(ctx, func() {
			if loss := lossOf(h); loss != nil {
				lost(&fault.SideLostError{Side: s.sideName(i), Class: loss, Err: fmt.Errorf("on %s: %w", s.sideName(i), context.Cause(ctx))})
			}
		}))
	}
}

func (ls *locks) unwatch() {
	for _, stop := range ls.watches {
		stop()
	}
}

// each calls do for both locks at once. On success the answer is Gone without an error.
func (s *Store) each(ls *locks, c *driver.Claim, do func(i int, h *lock.Handle) error) {
	var errs [2]error
	var wg sync.WaitGroup
	for i, h := range ls.handles {
		if h != nil {
			wg.Go(func() { errs[i] = s.Named(i, do(i, h)) })
		}
	}
	wg.Wait()
	c.Answer = driver.Answer{State: driver.Gone}
	for _, err := range errs {
		if err != nil && !errors.Is(err, lock.ErrLost) {
			c.Answer = driver.Answer{Err: err}
		}
	}
	for i, err := range errs {
		if errors.Is(err, lock.ErrLost) && (c.State == driver.Gone || c.Op == driver.Renew) {
			c.Answer = driver.Answer{State: driver.Gone, Err: &fault.SideLostError{Side: s.sideName(i), Class: driver.ErrTaken, Err: err}}
		}
	}
}

func (s *Store) free(ctx context.Context, c *driver.Claim) {
	ls, _ := c.Data.(*locks)
	if ls == nil {
		c.Answer = driver.Answer{State: driver.Gone}
		return
	}
	if ls.wait != nil {
		s.endWait(ctx, ls.wait)
	}
	if c.Keep > 0 && s.owned {
		s.releaseWithMinHold(ctx, ls, c)
		return
	}
	if c.Keep > 0 { // the locks are not freed, and last for their TTL
		s.each(ls, c, func(i int, h *lock.Handle) error { return s.sides[i].confirm(ctx, h, h.TTL()) })
		if c.State == driver.Gone && c.Err == nil {
			c.Answer = ls.left()
		}
		if c.State != driver.Gone { // else one was lost, and the other must not stay
			return
		}
	}
	ls.unwatch()
	s.each(ls, c, func(_ int, h *lock.Handle) error { return h.Release(ctx) })
}

// release releases the locks that a pair has.
func (s *Store) release(ctx context.Context, ls *locks) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	for i, h := range ls.handles {
		if h != nil {
			_ = h.Release(ctx)
			ls.handles[i] = nil
		}
	}
}
