package conformance

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
)

var ttlChecks = []check{
	{
		Name: "ttl-is-kept", not: onlyClock,
		Rule: "A lock without renewal is free soon after its TTL, and not a millisecond earlier.",
		run:  ttlIsKept,
	},
	{
		Name: "bad-ttl",
		Rule: "A TTL that is zero, negative, out of bounds or not in whole milliseconds is refused before anything is sent. The default TTL is within the bounds.",
		run:  badTTL,
	},
	{
		Name: "shortest-ttl",
		Rule: "A lock with the shortest TTL works, without too many renewals.",
		run:  shortestTTL,
	},
}

func ttlIsKept(ctx context.Context, t *tester) error {
	ttls := []time.Duration{t.promise().MinTTL}
	for _, ms := range []int{100, 500, 999, 1001, 1500} {
		if d := time.Duration(ms) * time.Millisecond; d > ttls[0] {
			ttls = append(ttls, d)
		}
	}
	return t.all(len(ttls), func(i int) error {
		ttl, name := ttls[i], t.name()
		a, p := t.openMaybeVia()
		b := t.open()
		began := time.Now()
		h, err := a.acquire(ctx, name, lock.TTL(ttl), lock.NoRenew())
		if ttl != t.grain(ttl) && errors.Is(err, lock.ErrInvalid) {
			return nil // refused, not rounded
		}
		if err != nil {
			return fmt.Errorf("acquiring with TTL %v: %w", ttl, err)
		}
		if h.TTL() < ttl {
			return fmt.Errorf("the handle's TTL is %v, want %v", h.TTL(), ttl)
		}
		if p != nil {
			p.SetMode(faultproxy.Blackhole) // otherwise the holder would free the lock itself
		}
		// On a busy machine Acquire can take many tries to be answered within a short TTL.
		effective, acquiring := h.TTL(), time.Since(began)
		next := b.takeWithin(effective+2*soon, name)
		took := time.Since(began)
		b.free(next)
		if took < ttl {
			return fmt.Errorf("with TTL %v another got the lock after %v", ttl, took)
		}
		if kept := took - acquiring; kept > effective+soon {
			return timingf("with TTL %v (effective %v) another got the lock only after %v", ttl, effective, kept)
		}
		return nil
	})
}

func badTTL(ctx context.Context, t *tester) error {
	g := t.promise()
	if g.MinTTL <= 0 || g.MinTTL > g.MaxTTL {
		return fmt.Errorf("Guarantees say MinTTL %v, MaxTTL %v", g.MinTTL, g.MaxTTL)
	}
	c, p := t.openMaybeVia()
	name := t.name()
	free := c.take(name) // so that the client has made its connections
	if free.TTL() <= 0 || free.TTL() > g.MaxTTL {
		return fmt.Errorf("without the option TTL the TTL is %v, at most %v is allowed", free.TTL(), g.MaxTTL)
	}
	c.free(free)
	bad := []time.Duration{
		0, -time.Second, 1, time.Microsecond, g.MinTTL - time.Millisecond, g.MinTTL - 1, g.MinTTL + 1, g.MinTTL + 1500*time.Microsecond,
		g.MaxTTL + time.Millisecond, math.MaxInt64, math.MinInt64,
	}
	sent := t.requestsOf(p, func() {
		for _, d := range bad {
			_, err := c.acquire(ctx, name, lock.TTL(d))
			t.wantIs(fmt.Sprintf("Acquire with TTL %v", d), err, lock.ErrInvalid)
			_, err = c.try(name, lock.TTL(d))
			t.wantIs(fmt.Sprintf("TryAcquire with TTL %v", d), err, lock.ErrInvalid)
		}
	})
	if sent > 0 {
		return fmt.Errorf("%d requests were sent for TTLs that are refused", sent)
	}
	c.mustBeFree(name, soon, "all acquisitions of it were refused")
	for _, d := range bad {
		if l, err := t.runner.subject.Open(ctx, t.runner.server.URL, lock.TTL(d)); err == nil {
			l.Close()
			return fmt.Errorf("Open accepted the option TTL(%v)", d)
		} else {
			t.wantIs(fmt.Sprintf("Open with TTL %v", d), err, lock.ErrInvalid)
		}
	}
	return nil
}

func shortestTTL(ctx context.Context, t *tester) error {
	ttl := t.promise().MinTTL
	var renewals counter
	c := t.open(lock.Observe(renewals.observe(lock.EventRenew)))
	name := t.name()
	began := time.Now()
	for time.Since(began) < max(time.Second, 3*ttl) {
		h := c.take(name, lock.TTL(ttl))
		t.pause(2 * ttl)
		if err := c.release(h); err != nil {
			// On a busy machine so short a lock may be lost, but Release must report that.
			t.wantLost(err, name)
			t.logf("a lock with TTL %v was lost: %v", ttl, err)
		}
	}
	if n, most := renewals.n.Load(), int64(200*time.Since(began).Seconds())+10; n > most {
		return fmt.Errorf("%d renewals in %v with TTL %v", n, time.Since(began), ttl)
	}
	if n := renewals.n.Load(); n == 0 {
		return timingf("no renewal in %v with TTL %v", time.Since(began), ttl)
	}
	return nil
}
