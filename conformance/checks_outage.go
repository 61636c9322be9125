package conformance

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
)

var outageChecks = []check{
	{
		Name: "release-without-store", needs: network,
		Rule: "If the store does not confirm a Release, that returns ErrUnavailable or ctx's error, never ErrLost, and continues in the background until the lock is free.",
		run:  releaseWithoutStore,
	},
	{
		Name: "outage-is-not-held", needs: network,
		Rule: "While the store is down TryAcquire returns ErrUnavailable, not ErrHeld. Acquire keeps trying until ctx ends or the store is back.",
		run:  outageIsNotHeld,
	},
	{
		Name: "waiter-hears-of-outage", needs: network,
		Rule: "If the store goes down during a wait for a held lock, the error is ErrUnavailable, not ErrHeld. Otherwise a job that is skipped because it runs elsewhere would run nowhere.",
		run:  waiterHearsOfOutage,
	},
	{
		Name: "acquire-after-partition", needs: network, not: onlyClock,
		Rule: "A client that lost its lock in an outage can acquire it again as soon as the store is back.",
		run:  acquireAfterPartition,
	},
}

func releaseWithoutStore(ctx context.Context, t *tester) error {
	return t.eachKind(func(kind lock.Option) error {
		for _, mode := range []faultproxy.Mode{faultproxy.Blackhole, faultproxy.DropReplies, faultproxy.Refuse} {
			if mode == faultproxy.Refuse && !t.has(needRejoin) {
				continue // the lock is lost with its connection
			}
			p, name := t.proxy(), t.name()
			a, b := t.openVia(p), t.open()
			h := a.take(name, lock.TTL(t.ttl(time.Minute)), kind)
			p.SetMode(mode)
			if mode == faultproxy.Refuse {
				p.Cut()
			}
			err := t.within(400*time.Millisecond, func(ctx context.Context) error { return h.Release(ctx) })
			if err == nil {
				return errors.New("Release returned nil though the store could not answer")
			}
			if !errors.Is(err, lock.ErrUnavailable) && !errors.Is(err, context.DeadlineExceeded) {
				return fmt.Errorf("Release during an outage gave %w; want ErrUnavailable or ctx's error", err)
			}
			t.wantIsNot("Release during an outage", err, lock.ErrLost)
			t.wantIs("Err after a Release that was not confirmed", h.Err(), lock.ErrReleased)
			p.SetMode(faultproxy.Pass)
			if mode == faultproxy.Refuse {
				// A second call frees the lock at once.
				if err := a.release(h); err != nil {
					return fmt.Errorf("Release, called again when the store was back: %w", markTimeout(err))
				}
			}
			b.mustBeFree(name, 4*soon, "it was released while the store was away, and the store is back")
			if err := a.release(h); err != nil {
				return fmt.Errorf("Release, called again after the lock was freed: %w", markTimeout(err))
			}
			t.residue(name, soon)
		}
		return nil
	})
}

func outageIsNotHeld(ctx context.Context, t *tester) error {
	p, name := t.proxy(), t.name()
	a := t.openVia(p)
	a.mustBeFree(name, opBound, "it was never held")
	p.SetMode(faultproxy.Refuse)
	p.Cut()
	h, err := a.try(name)
	if err == nil {
		return fmt.Errorf("TryAcquire got %q during an outage", h.Name())
	}
	t.wantIs("TryAcquire during an outage", err, lock.ErrUnavailable)
	t.wantIsNot("TryAcquire during an outage", err, lock.ErrHeld, lock.ErrLost, lock.ErrInvalid)
	err = t.within(500*time.Millisecond, func(ctx context.Context) error {
		_, err := a.acquire(ctx, name)
		return err
	})
	t.wantIs("Acquire during an outage until ctx ended", err, context.DeadlineExceeded, lock.ErrUnavailable)
	t.wantIsNot("Acquire during an outage until ctx ended", err, lock.ErrHeld)
	url, err := t.runner.viaURL(t.runner.server.URL, p.Addr())
	t.must(err)
	err = t.within(3*time.Second, func(ctx context.Context) error {
		l, err := t.runner.subject.Open(ctx, url)
		if err == nil {
			// A client may connect only at the first use, which then returns the error.
			defer l.Close()
			_, err = l.TryAcquire(ctx, name)
		}
		return err
	})
	t.wantIs("opening a client during an outage", err, lock.ErrUnavailable)

	waiting := t.start(func() error {
		h := a.takeWithin(20*time.Second, name)
		a.free(h)
		return nil
	})
	t.pause(300 * time.Millisecond)
	p.SetMode(faultproxy.Pass)
	return t.await("Acquire to get a free lock when the store was back", 3*soon, waiting)
}

func waiterHearsOfOutage(ctx context.Context, t *tester) error {
	b := t.open()
	return t.all(2, func(i int) error {
		mode := []faultproxy.Mode{faultproxy.Refuse, faultproxy.Blackhole}[i]
		p, name := t.proxy(), t.name()
		a := t.openVia(p)
		h := b.take(name, lock.TTL(t.ttl(30*time.Second)))
		wctx, cancel := context.WithCancel(ctx)
		defer cancel()
		waiting := t.start(func() error {
			return t.all(2, func(int) error { // the second waits behind the first
				_, err := a.acquire(wctx, name, lock.TTL(t.ttl(20*time.Second)))
				t.wantIs("Acquire that waited when the store became unavailable", err, context.Canceled, lock.ErrUnavailable)
				t.wantIsNot("Acquire that waited when the store became unavailable", err, lock.ErrHeld)
				return nil
			})
		})
		t.pause(a.answersWithin(name))
		p.SetMode(mode)
		if mode == faultproxy.Refuse {
			p.Cut()
		}
		t.pause(outageBound)
		cancel()
		if err := t.await("two waiters to give up", opBound, waiting); err != nil {
			return err
		}
		b.free(h)
		return nil
	})
}

// outageBound is how long a waiter may need to learn that the store is down.
const outageBound = 12 * time.Second

func acquireAfterPartition(ctx context.Context, t *tester) error {
	p, name := t.proxy(), t.name()
	a := t.openVia(p)
	ttl := t.ttl(500 * time.Millisecond)
	for _, mode := range []faultproxy.Mode{faultproxy.Blackhole, faultproxy.Refuse} {
		old := a.take(name, lock.TTL(ttl))
		p.SetMode(mode)
		if mode == faultproxy.Refuse {
			p.Cut()
		}
		t.lossOf(old, ttl+soon, "a holder that was cut off to lose its lock")
		p.SetMode(faultproxy.Pass)
		back := time.Now()
		if err := t.all(2, func(int) error {
			h := a.takeWithin(ttl+4*soon, name, lock.TTL(t.ttl(10*time.Second)))
			t.wantIs("Release of the lost lock", a.release(old), lock.ErrLost)
			t.must(markTimeout(h.Err()))
			a.free(h)
			return nil
		}); err != nil {
			return err
		}
		if took := time.Since(back); took > ttl+3*soon {
			return timingf("acquiring again took %v after the store was back, the TTL is %v", took, ttl)
		}
	}
	return nil
}
