package conformance

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/base/clock"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
)

var waitChecks = []check{
	{
		Name: "held-says-who",
		Rule: "An ErrHeld is a *HeldError with the lock's name and, if a clock ends the lock, the time left. It names the holder's owner or none, and is not ErrUnavailable.",
		run:  heldSaysWho,
	},
	{
		Name: "owner-is-shown", needs: []string{needOwner},
		Rule: "A HeldError has the holder's exact label.",
		run:  ownerIsShown,
	},
	{
		Name: "ctx-ends-wait",
		Rule: "A wait ends with its ctx, and returns ctx's error and ErrHeld. If ctx has already ended, no lock is taken.",
		run:  ctxEndsWait,
	},
	{
		Name: "given-up-wait",
		Rule: "A wait that was given up neither blocks nor delays others.",
		run:  givenUpWait,
	},
	{
		Name: "cancel-races-grant", bound: manyCallsBound,
		Rule: "If Acquire returns an error at the moment at which it gets the lock, the lock does not stay held.",
		run:  cancelRacesGrant,
	},
	{
		Name: "release-wakes",
		Rule: "A released lock soon reaches a waiter, whatever the TTL.",
		run:  releaseWakes,
	},
	{
		Name: "waited-lock-has-full-ttl", not: onlyClock,
		Rule: "When Acquire returns a lock that it waited for, the store has confirmed the full TTL: a short outage right then does not lose it.",
		run:  waitedLockHasFullTTL,
	},
	{
		Name: "no-lost-wakeup",
		Rule: "Under steady load from several clients, no waiter sleeps while the lock is free.",
		run:  noLostWakeup,
	},
	{
		Name: "expiry-wakes", not: onlyClock,
		Rule: "An expired lock soon reaches a waiter, though nobody released it.",
		run:  expiryWakes,
	},
}

func heldSaysWho(ctx context.Context, t *tester) error {
	a, b, name := t.open(), t.open(), t.name()
	ttl := t.ttl(5 * time.Second)
	h := a.take(name, lock.TTL(ttl))
	_, tryErr := b.try(name)
	waitErr := t.within(300*time.Millisecond, func(ctx context.Context) error {
		_, err := b.acquire(ctx, name)
		return err
	})
	for op, err := range map[string]error{"TryAcquire": tryErr, "Acquire": waitErr} {
		t.wantIs(op+" of a held lock", err, lock.ErrHeld)
		t.wantIsNot(op+" of a held lock", err, lock.ErrUnavailable, lock.ErrLost, lock.ErrInvalid)
		var held *lock.HeldError
		if !errors.As(err, &held) {
			return fmt.Errorf("%s of a held lock gave %w, which has no *HeldError", op, err)
		}
		if held.Name != name {
			return fmt.Errorf("the HeldError of %s names %q, want %q", op, held.Name, name)
		}
		if held.Left < 0 || held.Left > ttl || held.Left == 0 && onlyClock(t.promise()) == "" && t.has(needLeft) {
			return fmt.Errorf("the HeldError of %s says %v left, the TTL is %v", op, held.Left, ttl)
		}
	}
	a.free(h)
	for _, label := range []string{"the first", "the second"} {
		h := a.take(name, lock.Owner(label))
		_, err := b.try(name)
		var held *lock.HeldError
		if !errors.As(err, &held) || held.Owner != "" && held.Owner != label {
			return fmt.Errorf("TryAcquire of a lock held by %q gave %w", label, orNone(err))
		}
		a.free(h)
	}
	return nil
}

func ownerIsShown(ctx context.Context, t *tester) error {
	a, b := t.open(), t.open(lock.Owner("another's label"))
	for _, label := range []string{"web-1:4711", "a label\nwith: \"odd\" {characters} ünï\x00", string(make([]byte, lock.MaxOwnerLen))} {
		name := t.name()
		h := a.take(name, lock.Owner(label))
		_, err := b.try(name)
		var held *lock.HeldError
		if !errors.As(err, &held) || held.Owner != label {
			return fmt.Errorf("TryAcquire of a lock held by %q: %#v (%w)", label, held, orNone(err))
		}
		a.free(h)
	}
	if _, err := a.try(t.name(), lock.Owner(string(make([]byte, lock.MaxOwnerLen+1)))); !errors.Is(err, lock.ErrInvalid) {
		return fmt.Errorf("an owner label of %d bytes: %w, want ErrInvalid", lock.MaxOwnerLen+1, orNone(err))
	}
	return nil
}

func ctxEndsWait(ctx context.Context, t *tester) error {
	a, b, name := t.open(), t.open(), t.name()
	ended, cancel := context.WithCancel(ctx)
	cancel()
	for range 5 {
		if h, err := b.acquire(ended, name); err == nil {
			b.free(h)
			return errors.New("Acquire with a cancelled ctx got the lock")
		} else {
			t.wantIs("Acquire with a cancelled ctx", err, context.Canceled)
		}
		_, err := b.tried(b.TryAcquire(ended, name))
		t.wantIs("TryAcquire with a cancelled ctx", err, context.Canceled)
	}
	h := a.take(name)
	for _, c := range []*client{a, b} {
		var cancelled time.Time
		err := c.untilAnswered(name, func(answers time.Duration) error {
			wctx, cancel := context.WithCancel(ctx)
			waiting := t.start(func() error {
				h, err := c.acquire(wctx, name)
				if err == nil {
					c.free(h)
				}
				return err
			})
			t.pause(answers)
			cancelled = time.Now()
			cancel()
			return t.await("Acquire whose ctx was cancelled", soon, waiting)
		})
		t.wantIs("Acquire whose ctx was cancelled", err, context.Canceled, lock.ErrHeld)
		t.wantIsNot("Acquire whose ctx was cancelled", err, context.DeadlineExceeded, lock.ErrUnavailable)
		if took := time.Since(cancelled); took > time.Second {
			return timingf("Acquire returned %v after its ctx was cancelled", took)
		}
	}
	a.free(h)
	return nil
}

// tried checks the results of a direct call of TryAcquire: see either.
func (c *client) tried(h *lock.Handle, err error) (handle, error) {
	return c.either("TryAcquire", h, err)
}

func givenUpWait(ctx context.Context, t *tester) error {
	a, b, d, name := t.open(), t.open(), t.open(), t.name()
	h := a.take(name, lock.TTL(t.ttl(time.Minute)))
	n := t.count(20, 50)
	long := lock.TTL(t.ttl(time.Minute))
	if err := t.all(n, func(i int) error {
		err := t.within(time.Duration(50+i*20)*time.Millisecond, func(ctx context.Context) error {
			c := a
			if i%2 == 0 {
				c = b
			}
			h, err := c.acquire(ctx, name, long)
			if err == nil {
				c.free(h)
				return errors.New("it got the lock")
			}
			return err
		})
		// Callers that queued behind another goroutine of their client may not know that
		// the lock is held.
		t.wantIs("a wait that gave up", err, context.DeadlineExceeded)
		return nil
	}); err != nil {
		return err
	}
	a.free(h)
	d.mustBeFree(name, soon, "its holder released it and all waiters had given up")
	t.residue(name, soon)
	return nil
}

func cancelRacesGrant(ctx context.Context, t *tester) error {
	a, b, d, name := t.open(), t.open(), t.open(), t.name()
	long := lock.TTL(t.ttl(time.Minute))
	got := 0
	for range t.count(60, 2000) {
		h := a.take(name, long)
		wctx, cancel := context.WithCancel(ctx)
		var won handle
		waiting := t.start(func() (err error) {
			won, err = b.acquire(wctx, name, long)
			return err
		})
		t.pause(time.Duration(rand.IntN(4)) * time.Millisecond)
		var racing sync.WaitGroup
		racing.Go(func() {
			time.Sleep(time.Duration(rand.IntN(2000)) * time.Microsecond)
			cancel()
		})
		time.Sleep(time.Duration(rand.IntN(2000)) * time.Microsecond)
		a.free(h)
		err := t.await("an Acquire that was cancelled", opBound, waiting)
		racing.Wait()
		cancel()
		if err != nil {
			t.wantIs("an Acquire that was cancelled", err, context.Canceled)
		} else {
			got++
			if err := won.Err(); err != nil {
				return fmt.Errorf("Acquire returned a handle that is not held: %w", err)
			}
			d.mustBeHeld(name, "Acquire returned a handle although it was cancelled at that moment")
			b.free(won)
		}
		d.mustBeFree(name, soon, "its holder released it, and a waiter was cancelled at that moment")
	}
	t.logf("the grant won %d races", got)
	return nil
}

func releaseWakes(ctx context.Context, t *tester) error {
	a, b, name := t.open(), t.open(), t.name()
	long := lock.TTL(t.ttl(time.Minute))
	var worst time.Duration
	holder, other := a, b
	h := holder.take(name, long)
	for range t.count(8, 100) {
		var next handle
		waiting := t.start(func() error { next = other.takeWithin(opBound, name, long); return nil })
		t.pause(time.Duration(100+rand.IntN(100)) * time.Millisecond)
		released := time.Now()
		holder.free(h)
		if err := t.await("a waiter to get the lock that was released", opBound+time.Second, waiting); err != nil {
			return err
		}
		worst = max(worst, time.Since(released))
		h, holder, other = next, other, holder
	}
	holder.free(h)
	t.logf("longest hand-off %v", worst.Round(time.Microsecond))
	if worst > soon {
		return timingf("a released lock reached its waiter after %v", worst)
	}
	return nil
}

func waitedLockHasFullTTL(_ context.Context, t *tester) error {
	a, ttl := t.open(), t.ttl(lock.DefaultTTL)
	return t.eachKind(func(kind lock.Option) error {
		b, p := t.openMaybeVia()
		name := t.name()
		h := a.take(name, lock.TTL(ttl))
		if t.promise().Slots && !slotsExcludeWriters(t.promise()) { // h occupies only one of two slots
			a.take(name, lock.Slots(2))
		}
		queued := b.answersWithin(name)
		var next handle
		var deadline time.Time
		waiting := t.start(func() error {
			next = b.takeWithin(queued+opBound, name, lock.TTL(ttl), kind)
			deadline = next.Deadline()
			if p != nil {
				p.SetMode(faultproxy.HoldRequests) // no renewal can make up for a short lease
			}
			return nil
		})
		t.pause(queued)
		released := time.Now()
		a.free(h)
		t.must(t.await("a waiter to get the lock that was released", 2*opBound, waiting))
		// A quarter allows for the margin, and for a session that was renewed shortly before.
		if left := deadline.Sub(released); left < ttl*3/4 {
			return fmt.Errorf("a lock that was waited for has a lease of %v, the TTL is %v", left, ttl)
		}
		if p != nil {
			for end := time.Now().Add(ttl / 10); time.Now().Before(end); t.pause(ttl / 100) {
				a.mustBeHeldBy(next, "a waiter has just got it")
			}
			p.SetMode(faultproxy.Pass)
		}
		b.freeOnceUp(next)
		return nil
	})
}

func noLostWakeup(ctx context.Context, t *tester) error {
	name := t.name()
	var lastFree atomic.Int64 // clock.Common at the last release; 0 while the lock is held
	var worst atomic.Int64
	end := time.Now().Add(time.Duration(t.count(2, 60)) * time.Second)
	clients := []*client{t.open(), t.open(), t.open()}
	var cycles atomic.Int64
	err := t.all(9, func(i int) error {
		c := clients[i%len(clients)]
		for time.Now().Before(end) {
			h := c.takeWithin(opBound, name, lock.TTL(t.ttl(30*time.Second)))
			if at := lastFree.Swap(0); at > 0 {
				gap := int64(clock.Common()) - at
				for w := worst.Load(); gap > w && !worst.CompareAndSwap(w, gap); {
					w = worst.Load()
				}
			}
			t.pause(time.Duration(rand.IntN(2000)) * time.Microsecond)
			lastFree.Store(int64(clock.Common()))
			c.free(h)
			cycles.Add(1)
			t.pause(time.Duration(rand.IntN(3000)) * time.Microsecond)
		}
		return nil
	})
	gap := time.Duration(worst.Load())
	t.logf("%d cycles, longest gap %v", cycles.Load(), gap.Round(time.Microsecond))
	if err == nil && gap > soon {
		err = timingf("the lock was free for %v while others waited for it", gap)
	}
	return err
}

func expiryWakes(ctx context.Context, t *tester) error {
	a, b, name := t.open(), t.open(), t.name()
	ttl := t.ttl(400 * time.Millisecond)
	began := time.Now()
	a.take(name, lock.TTL(ttl), lock.NoRenew())
	h := b.takeWithin(ttl+2*soon, name)
	if took := time.Since(began); took > ttl+soon {
		return timingf("a lock of TTL %v reached its waiter after %v", ttl, took)
	}
	b.free(h)
	return nil
}
