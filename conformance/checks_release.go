package conformance

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
)

var releaseChecks = []check{
	{
		Name: "release-frees",
		Rule: "As soon as Release has returned nil, others can take the lock.",
		run:  releaseFrees,
	},
	{
		Name: "late-release-spares-others", not: onlyClock,
		Rule: "Releasing an expired lock never affects the next holder.",
		run:  lateReleaseSparesOthers,
	},
	{
		Name: "release-is-idempotent",
		Rule: "Release may be called any number of times, and concurrently. All calls return the same result, and never affect a later holder.",
		run:  releaseIsIdempotent,
	},
	{
		Name: "release-with-ended-ctx",
		Rule: "Release frees the lock even if its ctx has already ended.",
		run:  releaseWithEndedCtx,
	},
	{
		Name: "release-cause",
		Rule: "After a clean release the Context's cause is ErrReleased, and no loss is reported.",
		run:  releaseCause,
	},
	{
		Name: "release-after-loss",
		Rule: "After a loss Release and Extend always return ErrLost, with the names of the lock and the backend.",
		run:  releaseAfterLoss,
	},
	{
		Name: "nothing-stays", needs: []string{needResidue},
		Rule: "After renewals, an Extend, waiters that gave up and a release, nothing is left at the store.",
		run:  nothingStays,
	},
	{
		Name: "min-hold", Rule: "MinHold keeps others out for at least that time, even if the lock is released earlier.",
		run: minHold,
	},
	{
		Name: "min-hold-outlives-close",
		Rule: "MinHold keeps others out even if the Locker is closed right after the release, and its process ends.",
		run:  minHoldOutlivesClose,
	},
}

func releaseFrees(ctx context.Context, t *tester) error {
	a, b, name := t.open(), t.open(), t.name()
	for i := range t.count(20, 500) {
		c, other := a, b
		if i%2 == 1 {
			c, other = b, a
		}
		h := c.take(name)
		other.mustBeHeld(name, "another client holds it")
		c.free(h)
		h, err := other.try(name)
		if err != nil {
			return fmt.Errorf("TryAcquire right after another client's Release returned nil: %w", markTimeout(err))
		}
		other.free(h)
	}
	return nil
}

func lateReleaseSparesOthers(ctx context.Context, t *tester) error {
	a, p := t.openMaybeVia()
	b, c, name := t.open(), t.open(), t.name()
	ttl := t.ttl(400 * time.Millisecond)
	late := a.take(name, lock.TTL(ttl), lock.NoRenew())
	if p != nil {
		p.SetMode(faultproxy.Blackhole) // requests of the late holder arrive after the next one's grant
	}
	next := b.takeWithin(ttl+opBound, name, lock.TTL(2*ttl))
	if p != nil {
		p.SetMode(faultproxy.Pass)
	}
	t.wantIs("Release of a lock that had expired", a.release(late), lock.ErrLost)
	for end := time.Now().Add(4 * ttl); time.Now().Before(end); t.pause(ttl / 4) {
		c.mustBeHeldBy(next, "its holder goes on, and only an earlier one has released")
	}
	b.free(next)
	return nil
}

func releaseIsIdempotent(ctx context.Context, t *tester) error {
	a, b, name := t.open(), t.open(), t.name()
	for range t.count(3, 50) {
		h := a.take(name)
		var ready sync.WaitGroup
		ready.Add(16)
		if err := t.all(16, func(int) error {
			ready.Done()
			ready.Wait()
			if err := a.release(h); err != nil {
				return fmt.Errorf("one of 16 calls of Release at once: %w", markTimeout(err))
			}
			return nil
		}); err != nil {
			return err
		}
		next := b.take(name)
		if err := a.release(h); err != nil {
			return fmt.Errorf("a later call of Release: %w", err)
		}
		if h.Err() == nil {
			return errors.New("Err is nil after Release")
		}
		t.wantIs("Extend after Release", a.extend(h, h.TTL()), lock.ErrReleased)
		a.mustBeHeld(name, "the next holder has it; only the one before has released again")
		if err := next.Err(); err != nil {
			return fmt.Errorf("the next holder after a second Release of the one before: %w", err)
		}
		b.free(next)
	}
	return nil
}

func releaseWithEndedCtx(ctx context.Context, t *tester) error {
	a, b, name := t.open(), t.open(), t.name()
	hctx, cancel := context.WithCancel(ctx)
	h, err := a.acquire(hctx, name, lock.TTL(t.ttl(time.Minute)))
	t.must(err)
	cancel()
	returned := t.start(func() error { return h.Release(hctx) })
	b.mustBeFree(name, soon, "it was released with a ctx that had been cancelled")
	err = t.await("Release with a cancelled ctx", 5*time.Second, returned)
	if err != nil && !errors.Is(err, context.Canceled) {
		return fmt.Errorf("Release with a cancelled ctx gave %w; want nil, or an error that is context.Canceled", err)
	}
	if err := a.release(h); err != nil {
		return fmt.Errorf("calling Release again, in time: %w", err)
	}
	return nil
}

func releaseCause(ctx context.Context, t *tester) error {
	c, p := t.openMaybeVia()
	name := t.name()
	ttl := t.ttl(600 * time.Millisecond)
	var handles []handle
	for i := range t.count(20, 1000) {
		h := c.take(name, lock.TTL(ttl))
		if i%2 == 0 {
			h.Context() // those of the others are built only after the release
		}
		if cause := h.Err(); cause != nil {
			return fmt.Errorf("a lock that had just been acquired: %w", markTimeout(cause))
		}
		c.free(h)
		handles = append(handles, h)
		if p != nil && i%4 == 3 {
			p.Cut() // between holds, which is no loss of any
		}
	}
	t.pause(ttl + ttl/2) // a loss that is told late would be told by now
	for i, h := range handles {
		hctx := h.Context()
		if hctx.Err() == nil {
			return fmt.Errorf("the Context of lock %d of %d has not ended after its release", i+1, len(handles))
		}
		for what, err := range map[string]error{"the cause of Context": context.Cause(hctx), "Err": h.Err()} {
			if !errors.Is(err, lock.ErrReleased) || errors.Is(err, lock.ErrLost) {
				return fmt.Errorf("%s is %w after a clean release, want ErrReleased", what, orNone(err))
			}
		}
	}
	return nil
}

func releaseAfterLoss(ctx context.Context, t *tester) error {
	c, name := t.open(), t.name()
	ttl := t.ttl(200 * time.Millisecond)
	h := c.take(name, lock.TTL(ttl), lock.NoRenew())
	cause := t.lossOf(h, ttl+soon, "a lock without renewal to run out")
	t.wantLost(cause, name, lock.CauseExpired)
	for range 2 {
		for op, err := range map[string]error{"Release": c.release(h), "Extend": c.extend(h, ttl), "Err": h.Err()} {
			t.wantIs(op+" after a loss", err, lock.ErrLost)
			t.wantIsNot(op+" after a loss", err, lock.ErrReleased, lock.ErrUnavailable)
			if op != "Err" && (!strings.Contains(err.Error(), name) || !strings.Contains(err.Error(), t.promise().Backend)) {
				return fmt.Errorf("the error of %s after a loss, %q, does not name the lock and the backend", op, err)
			}
		}
	}
	c.mustBeFree(name, soon, "it was lost and released")
	return nil
}

func nothingStays(ctx context.Context, t *tester) error {
	// Odd characters would show keys whose names are encoded differently.
	name := t.name() + "/app:{x}/v1 "
	a, b := t.open(), t.open()
	ttl := t.ttl(2 * time.Second)
	h := a.take(name, lock.TTL(ttl))
	t.must(t.all(4, func(i int) error {
		c := a
		if i%2 == 0 {
			c = b
		}
		err := t.within(100*time.Millisecond+time.Duration(i)*50*time.Millisecond, func(ctx context.Context) error {
			_, err := c.acquire(ctx, name, lock.TTL(ttl))
			return err
		})
		t.wantIs("a wait that gave up", err, context.DeadlineExceeded)
		return nil
	}))
	t.pause(ttl / 2) // at least one renewal
	if t.promise().Extend {
		ttl = t.ttl(time.Minute) // so that nothing expires during the check
	}
	t.must(markTimeout(a.extend(h, ttl)))
	a.free(h)
	t.residue(name, soon)
	return nil
}

func minHold(ctx context.Context, t *tester) error {
	a, b := t.open(), t.open()
	return t.eachKind(func(kind lock.Option) error {
		name, ttl := t.name(), t.ttl(400*time.Millisecond)
		hold := 4 * ttl // longer than the entry would live by itself
		began := time.Now()
		h := a.take(name, kind, lock.TTL(ttl), lock.MinHold(hold))
		deadline := h.Deadline()
		a.free(h)
		expired := !deadline.IsZero() && time.Now().After(deadline)
		t.wantIs("Err after Release", h.Err(), lock.ErrReleased)
		h, err := b.acquire(ctx, name)
		t.must(err)
		// MinHold counts from the acquisition, which did not begin before this.
		if took := time.Since(began); took < hold {
			if expired {
				return timingf("another got the lock during MinHold, after a Release that outlasted the TTL of %v", ttl)
			}
			return fmt.Errorf("another got the lock %v after the acquisition, MinHold is %v", took, hold)
		}
		if took := time.Since(began); took > hold+soon+time.Second {
			return timingf("another got the lock only %v after the acquisition, MinHold is %v", took, hold)
		}
		b.free(h)
		// A lock that was held for longer than MinHold is free at once.
		h = a.take(name, kind, lock.TTL(t.ttl(10*time.Second)), lock.MinHold(50*time.Millisecond))
		t.pause(100 * time.Millisecond)
		a.free(h)
		b.mustBeFree(name, soon, "it was held for longer than MinHold and released")
		return nil
	})
}

func minHoldOutlivesClose(ctx context.Context, t *tester) error {
	b, name := t.open(), t.name()
	ttl := t.ttl(2 * time.Second)
	hold := ttl + ttl/2 // longer than the lock would live by itself
	began := time.Now()
	if t.has(needChildren) {
		c := t.child()
		for _, o := range []order{{Op: "take", As: "h", Name: name, TTL: ttl, MinHold: hold}, {Op: "release", As: "h"}, {Op: "close", Within: hold}} {
			if _, err := c.do(o); err != nil {
				return err
			}
		}
		c.Kill()
	} else {
		a := t.open()
		a.free(a.take(name, lock.TTL(ttl), lock.MinHold(hold)))
		t.must(a.Close())
	}
	h, err := b.acquire(ctx, name)
	t.must(err)
	if took := time.Since(began); took < hold {
		return fmt.Errorf("another got the lock %v after the acquisition, MinHold is %v: Close ended it, or the store did", took, hold)
	}
	b.free(h)
	return nil
}
