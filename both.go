package lock

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/backoff"
)

// Both returns a Locker that holds each lock on two stores.
//
// Deprecated: Use migrate.Both, which is the same function and documents it.
func Both(tokens, other Locker, opts ...SetupOption) (Locker, error) {
	opts = slices.Clone(opts) // they may be applied later
	return joinWhenOpen(tokens, other, opts, func() (Locker, error) {
		b, err := newBoth(tokens, other)
		if err != nil {
			return nil, err
		}
		return New(b, opts...)
	})
}

func newBoth(tokens, other Locker) (*both, error) {
	b := &both{}
	for i, l := range [...]Locker{tokens, other} {
		if unwrap(l) == nil {
			return nil, fmt.Errorf("migrate: %w: nil Locker", ErrInvalid)
		}
		b.sides[i] = side{l, l.Guarantees()}
		if inner, ok := unwrap(l).(*locker); ok {
			b.ttlStep = max(b.ttlStep, inner.traits.TTLStep)
		}
	}
	if a, b := unwrap(tokens), unwrap(other); reflect.ValueOf(a).Comparable() && a == b {
		return nil, fmt.Errorf("migrate: %w: both are the same Locker", ErrInvalid)
	}
	first, second := b.sides[0].promise, b.sides[1].promise
	b.promise = Guarantees{
		Backend: first.Backend + "+" + second.Backend,
		Fencing: first.Fencing,
		Ends:    EndsClock, // ours: nobody else renews the two locks
		MinTTL:  max(first.MinTTL, second.MinTTL),
		MaxTTL:  min(first.MaxTTL, second.MaxTTL),
		Extend:  first.Extend && second.Extend,
		Shared:  first.Shared && second.Shared,
		Slots:   first.Slots && second.Slots,

		NumberedSlots: first.Slots && second.Slots && (first.NumberedSlots || second.NumberedSlots),
		Records:       first.Records || second.Records,
		Survives:      first.Survives & second.Survives,
	}
	if b.promise.MinTTL > b.promise.MaxTTL {
		return nil, fmt.Errorf("migrate: %w: the TTL ranges do not overlap: %s has %v to %v, %s %v to %v", ErrInvalid,
			first.Backend, first.MinTTL, first.MaxTTL, second.Backend, second.MinTTL, second.MaxTTL)
	}
	b.tie = first.Backend == second.Backend
	if first.Backend > second.Backend {
		b.start = 1
	}
	return b, nil
}

// both is a store that takes each lock from two Lockers.
type both struct {
	sides   [2]side // in the order of Both's arguments
	promise Guarantees
	ttlStep time.Duration
	start   int  // the side whose lock is taken first
	tie     bool // the stores are of the same kind, so other instances may use the other order

	owned    []*locker   // the sides, if the pair opened them; else nil
	distinct atomic.Bool // isOneStore has found two stores
}

// isPair reports whether g is the promise of a both.
func isPair(g Guarantees) bool {
	return strings.Contains(strings.ReplaceAll(g.Backend, "+table", ""), "+")
}

var errTicketInMove = fmt.Errorf("%w: tickets do not work during a move to another store: use an existing ticket with the URL of its own store alone", ErrUnsupported)

type side struct {
	Locker
	promise Guarantees
}

// pair is the Data of a claim: its two locks.
type pair struct {
	handles [2]*Handle // in the order of sides
	watches []func() bool
	wait    *pairWait // or nil
	waits   int       // how many the claim has begun
}

func (b *both) Traits() driver.Traits {
	return driver.Traits{Guarantees: b.promise, TTLStep: b.ttlStep, Tied: true} // the Close of either Locker frees its lock
}

// Do takes both locks one after the other, confirms both, or frees both.
func (b *both) Do(ctx context.Context, claims []*driver.Claim) {
	c := claims[0]
	switch c.Op {
	case driver.Take:
		if p, ok := c.Data.(*pair); ok && p.wait != nil {
			b.checkWait(ctx, c, p.wait)
		} else {
			b.try(ctx, c)
		}
	case driver.Renew:
		p := c.Data.(*pair)
		b.each(p, c, func(i int, h *Handle) error { return b.sides[i].confirm(ctx, h, c.TTL) })
		if c.State == driver.Gone && c.Err == nil {
			c.Answer = p.left()
		}
	case driver.Free:
		b.free(ctx, c)
	}
}

// try takes both locks if they are free.
func (b *both) try(ctx context.Context, c *driver.Claim) {
	began := time.Now()
	for tries := 1; b.hold(ctx, c, b.take) && b.tie; tries++ {
		if b.isOneStore(ctx) {
			c.Answer = driver.Answer{State: driver.Gone, Err: errSameStore}
			return
		}
		// Somebody who takes them in the other order may have found the same, and given way
		// too. Without another attempt nobody would have the lock.
		if c.Queue || tries == 10 || !backoff.Sleep(ctx, backoff.Jitter(time.Since(began)+time.Millisecond)) {
			return
		}
	}
}

// hold takes both locks with take, or none. It reports whether it had the first one, and the
// second was held.
func (b *both) hold(ctx context.Context, c *driver.Claim, take func(context.Context, *driver.Claim, int) (*Handle, error)) (halfway bool) {
	p := new(pair)
	if before, ok := c.Data.(*pair); ok {
		p.waits = before.waits
	}
	c.Data = p
	for _, i := range [...]int{b.start, 1 - b.start} {
		h, err := take(ctx, c, i)
		if err != nil {
			b.refuse(c, i, err)
			b.release(ctx, p) // their Lockers finish in the background if necessary
			return i != b.start && c.State == driver.Held
		}
		p.handles[i] = h
	}
	p.watch(b, c.Lost)
	c.Answer = p.left()
	if c.Others > 0 && c.Others < driver.Any {
		c.Slot = p.handles[0].Slot() + 1
	}
	if b.promise.Fencing != FencingNone {
		token, _ := p.handles[0].Token()
		c.Token = int64(token)
	}
	return false
}

func (b *both) options(c *driver.Claim, i int) []Option {
	kind := Shared()
	if c.Others != driver.Any {
		kind = Slots(c.Others + 1)
	}
	opts := []Option{
		TTL(c.TTL), NoRenew(), Owner(c.Owner),
		kind, Grace(0), MaxHold(1 << 60), MaxWait(1 << 60), // whatever the Locker's own defaults are
	}
	if i == 0 && c.Fenced {
		opts = append(opts, WithToken())
	}
	if c.Publish {
		opts = append(opts, publish)
	}
	return opts
}

func (b *both) take(ctx context.Context, c *driver.Claim, i int) (*Handle, error) {
	return b.sides[i].TryAcquire(ctx, c.Name, b.options(c, i)...)
}

// refuse sets the answer of a claim that did not get a lock. The Lockers make sure that
// nothing of it is left.
func (b *both) refuse(c *driver.Claim, i int, err error) {
	if held, ok := errors.AsType[*HeldError](err); ok {
		c.Answer = driver.Answer{State: driver.Held, Holder: held.Owner, Left: held.Left, Again: waitCheck + backoff.Jitter(waitCheck)}
		return
	}
	c.Answer = driver.Answer{State: driver.Gone, Err: b.named(i, err)}
}

// named replaces the outer text of an inner Locker's error with the store's name. The
// outer Locker adds the operation and the lock's name.
func (b *both) named(i int, err error) error {
	if err == nil {
		return nil
	}
	if inner := errors.Unwrap(err); inner != nil {
		err = inner
	}
	if retrying, ok := errors.AsType[retryingError](err); ok {
		err = retrying.cause // the outer Locker says that too
	}
	return fmt.Errorf("%s: %w", b.sideName(i), err)
}

// sideName tells the two stores apart in errors and logs.
func (b *both) sideName(i int) string {
	if b.tie && b.owned != nil {
		return urlNames[i]
	}
	return b.sides[i].promise.Backend
}

// confirm asks the side's store whether h is still held.
func (s side) confirm(ctx context.Context, h *Handle, ttl time.Duration) error {
	if !s.promise.Extend {
		ttl = h.TTL()
	}
	return h.Extend(ctx, ttl)
}

// left returns a grant that lasts until the earlier deadline of the two locks.
func (p *pair) left() driver.Answer {
	a := driver.Answer{State: driver.Granted, From: driver.Now()}
	end := p.handles[0].Deadline()
	if other := p.handles[1].Deadline(); other.Before(end) {
		end = other
	}
	a.Left = max(time.Until(end), time.Millisecond)
	return a
}

// watch calls lost when either lock is taken away. If a lock expires, the outer Locker
// notices that itself.
func (p *pair) watch(b *both, lost func(error)) {
	for i, h := range p.handles {
		ctx := h.Context()
		p.watches = append(p.watches, context.AfterFunc(ctx, func() {
			var why *LostError
			switch errors.As(context.Cause(ctx), &why); {
			case why != nil && why.Cause == CauseSessionEnded:
				lost(fmt.Errorf("%w: on %w", driver.ErrSessionEnded, b.named(i, why)))
			case why != nil && why.Cause == CauseExpired:
			default:
				lost(fmt.Errorf("%w: on %w", driver.ErrTaken, b.named(i, context.Cause(ctx))))
			}
		}))
	}
}

func (p *pair) unwatch() {
	for _, stop := range p.watches {
		stop()
	}
}

// each calls do for both locks at once. On success the answer is Gone without an error.
func (b *both) each(p *pair, c *driver.Claim, do func(i int, h *Handle) error) {
	var errs [2]error
	var wg sync.WaitGroup
	for i, h := range p.handles {
		if h != nil {
			wg.Go(func() { errs[i] = b.named(i, do(i, h)) })
		}
	}
	wg.Wait()
	c.Answer = driver.Answer{State: driver.Gone}
	for _, err := range errs {
		if err != nil && !errors.Is(err, ErrLost) {
			c.Answer = driver.Answer{Err: err}
		}
	}
	for _, err := range errs {
		if errors.Is(err, ErrLost) && (c.State == driver.Gone || c.Op == driver.Renew) {
			c.Answer = driver.Answer{State: driver.Gone, Err: fmt.Errorf("%w: %w", driver.ErrTaken, err)}
		}
	}
}

func (b *both) free(ctx context.Context, c *driver.Claim) {
	p, _ := c.Data.(*pair)
	if p == nil {
		c.Answer = driver.Answer{State: driver.Gone}
		return
	}
	if p.wait != nil {
		b.endWait(ctx, p.wait)
	}
	if c.Keep > 0 && b.owned != nil {
		b.releaseWithMinHold(ctx, p, c)
		return
	}
	if c.Keep > 0 { // the locks are not freed, and last for their TTL
		b.each(p, c, func(i int, h *Handle) error { return b.sides[i].confirm(ctx, h, h.TTL()) })
		if c.State == driver.Gone && c.Err == nil {
			c.Answer = p.left()
		}
		if c.State != driver.Gone { // else one was lost, and the other must not stay
			return
		}
	}
	p.unwatch()
	b.each(p, c, func(_ int, h *Handle) error { return h.Release(ctx) })
}

// release releases the locks that a pair has.
func (b *both) release(ctx context.Context, p *pair) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	for i, h := range p.handles {
		if h != nil {
			_ = h.Release(ctx)
			p.handles[i] = nil
		}
	}
}
