package conformance

import (
	"context"
	"fmt"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/base/clock"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
)

var network = []string{needNetwork}

var networkChecks = []check{
	{
		Name: "cut-off-holder-stops-first", needs: network, not: onlyClock,
		Rule: "A holder whose connection falls silent learns of its loss from its own clock, before anyone else gets the lock.",
		run:  cutOffHolderStopsFirst,
	},
	{
		Name: "blip-is-survived", needs: []string{needNetwork, needRejoin}, not: onlyClock,
		Rule: "No lock is lost in an outage that is shorter than half a TTL.",
		run:  blipIsSurvived,
	},
	{
		Name: "distance-is-no-fault", needs: network,
		Rule: "Locks can be taken, kept and passed on even if the round trip to the store is long, up to a twelfth of the TTL.",
		run:  distanceIsNoFault,
	},
	{
		Name: "given-up-wait-while-cut", needs: network,
		Rule: "If a wait is given up while its connection breaks, it blocks others for one TTL at most.",
		run:  givenUpWaitWhileCut,
	},
	{
		Name: "smallest-pool", needs: []string{needPool},
		Rule: "With the smallest connection pool, waiters do not prevent the holder from renewing and releasing.",
		run:  smallestPool,
	},
}

func cutOffHolderStopsFirst(ctx context.Context, t *tester) error {
	ttl := t.ttl(800 * time.Millisecond)
	for range t.count(2, 20) {
		p, name := t.proxy(), t.name()
		a, b := t.openVia(p), t.open()
		h := a.take(name, lock.TTL(ttl))
		var granted time.Duration
		waiting := t.start(func() error {
			next := b.takeWithin(3*ttl+soon+opBound, name, lock.TTL(t.ttl(20*time.Second)))
			granted = clock.Common()
			b.free(next)
			return nil
		})
		t.pause(ttl / 2)
		t.must(markTimeout(h.Err()))
		p.SetMode(faultproxy.Blackhole)
		cut := time.Now()
		var lastOK time.Duration
		for {
			now := clock.Common()
			if h.Err() != nil {
				break
			}
			lastOK = now
			if time.Since(cut) > ttl+soon {
				return fmt.Errorf("Err still returns nil %v after the holder was cut off, the TTL is %v", time.Since(cut), ttl)
			}
			t.pause(time.Millisecond)
		}
		t.wantLost(t.lossOf(h, soon, "the Context of a holder that was cut off to end"), name, lock.CauseExpired, lock.CauseSessionEnded)
		if err := t.await("another client to get the lock of one that was cut off", ttl+soon+opBound, waiting); err != nil {
			return err
		}
		if granted < lastOK {
			return fmt.Errorf("Err still returned nil %v after another had got the lock: %w", lastOK-granted, errTwo)
		}
	}
	return nil
}

func blipIsSurvived(ctx context.Context, t *tester) error {
	p, name := t.proxy(), t.name()
	a, b := t.openVia(p), t.open()
	ttl := t.ttl(4 * time.Second)
	h := a.take(name, lock.TTL(ttl))
	token, _ := h.Token()
	for i := range t.count(3, 10) {
		mode := []faultproxy.Mode{faultproxy.Refuse, faultproxy.HoldReplies, faultproxy.Blackhole}[i%3]
		p.SetMode(mode)
		if mode == faultproxy.Refuse {
			p.Cut()
		}
		t.pause(ttl * 3 / 8)
		p.SetMode(faultproxy.Pass)
		t.pause(ttl / 4)
		if err := h.Err(); err != nil {
			return fmt.Errorf("the lock was lost by an outage of %v with a TTL of %v: %w", ttl*3/8, ttl, markTimeout(err))
		}
		b.mustBeHeld(name, "its holder has survived an outage")
	}
	if now, _ := h.Token(); now != token {
		return fmt.Errorf("the token was %d and is %d", token, now)
	}
	t.must(markTimeout(a.extend(h, ttl)))
	a.free(h)
	return nil
}

func distanceIsNoFault(ctx context.Context, t *tester) error {
	p, name := t.proxy(), t.name()
	ttl := t.ttl(3 * time.Second)
	p.SetMode(faultproxy.Delay(ttl / 24)) // each way
	far, near := t.openVia(p), t.open()
	h := far.take(name, lock.TTL(ttl))
	waiting := t.start(func() error {
		near.free(near.takeWithin(3*ttl+opBound, name, lock.TTL(ttl)))
		return nil
	})
	t.note("a lock to be held for two TTLs")
	select {
	case <-h.Context().Done():
		return fmt.Errorf("with a round trip of a twelfth of the TTL, %v, a lock was lost: %w", ttl/12, markTimeout(context.Cause(h.Context())))
	case <-time.After(2 * ttl):
	}
	if t.runner.subject.Long {
		far.free(h)
	} else {
		far.freeOnceUp(h) // on a table each conflict with the waiter's writes costs up to three round trips, and an attempt has twelve
	}
	if err := t.await("a client to get the lock from a high-latency client", opBound, waiting); err != nil {
		return err
	}
	h = near.take(name, lock.TTL(ttl))
	waiting = t.start(func() error {
		next := far.takeWithin(ttl+opBound, name, lock.TTL(ttl))
		t.pause(ttl)
		if err := next.Err(); err != nil {
			return fmt.Errorf("a high-latency client lost the lock that it waited for: %w", markTimeout(err))
		}
		far.free(next)
		return nil
	})
	t.pause(ttl / 2)
	near.free(h)
	return t.await("a high-latency client to get the lock, and to keep it", 2*ttl+2*opBound, waiting)
}

func givenUpWaitWhileCut(ctx context.Context, t *tester) error {
	p, name := t.proxy(), t.name()
	a, b, d := t.open(), t.openVia(p), t.open()
	ttl := t.ttl(time.Second)
	h := a.take(name, lock.TTL(t.ttl(20*time.Second)))
	waiting := t.start(func() error {
		return t.all(10, func(i int) error {
			err := t.within(time.Duration(600+i*20)*time.Millisecond, func(ctx context.Context) error {
				_, err := b.acquire(ctx, name, lock.TTL(ttl))
				return err
			})
			t.wantIs("a wait that gave up", err, context.DeadlineExceeded)
			return nil
		})
	})
	t.pause(500 * time.Millisecond)
	p.SetMode(faultproxy.Refuse)
	for range 10 {
		p.Cut()
		t.pause(40 * time.Millisecond)
	}
	if err := t.await("ten waits to give up", opBound, waiting); err != nil {
		return err
	}
	a.free(h)
	d.mustBeFree(name, ttl+soon, "its holder released it and all waiters had given up")
	p.SetMode(faultproxy.Pass)
	t.residue(name, ttl+3*soon)
	return nil
}

func smallestPool(ctx context.Context, t *tester) error {
	a := t.openURL(t.runner.subject.SmallestPool(t.runner.server.URL))
	names := []string{t.name(), t.name()}
	ttl := t.ttl(900 * time.Millisecond)
	h := a.take(names[0], lock.TTL(ttl))
	other := t.open()
	h2 := other.take(names[1], lock.TTL(ttl))
	waiting := t.start(func() error {
		return t.all(40, func(i int) error {
			h := a.takeWithin(30*time.Second, names[i%2], lock.TTL(t.ttl(20*time.Second)))
			a.free(h)
			return nil
		})
	})
	t.pause(2 * ttl)
	if err := h.Err(); err != nil {
		return fmt.Errorf("the holder, whose client has 40 waiters: %w", markTimeout(err))
	}
	released := time.Now()
	a.free(h)
	if took := time.Since(released); took > soon {
		return timingf("Release took %v in a client with 40 waiters", took)
	}
	other.free(h2)
	return t.await("40 waiters to get their turns", 30*time.Second, waiting)
}
