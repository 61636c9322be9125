package conformance

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
	"github.com/interlock-go/lock/leader"
)

var watchChecks = []check{
	{
		Name: "watch-reports-changes", needs: []string{needInspect}, not: onlyWatch,
		Rule: "A follower learns at once of each new holder, and that there is none. A waiter or a renewal is no change.",
		run:  watchReportsChanges,
	},
	{
		Name: "watch-reports-expiry", needs: []string{needInspect}, not: onlyWatchedClock,
		Rule: "A follower learns that a lock has expired.",
		run:  watchReportsExpiry,
	},
	{
		Name: "watch-survives-cut", needs: []string{needInspect, needNetwork}, not: onlyWatch,
		Rule: "A follower whose connections were cut learns what it has missed, and goes on to learn of changes at once.",
		run:  watchSurvivesCut,
	},
}

// onlyWatch leaves out the stores that leader.Watch polls: it only needs their Inspect.
func onlyWatch(g lock.Guarantees) string {
	if !g.Watch {
		return g.Backend + " does not report changes"
	}
	return ""
}

func onlyWatchedClock(g lock.Guarantees) string { return cmp.Or(onlyWatch(g), onlyClock(g)) }

// pollBound is how long leader.Watch may take to see a change that the store does not report.
const pollBound = 5*time.Second + soon

// follower has what leader.Watch yields, apart from outages.
type follower struct {
	t       *tester
	leaders chan *lock.Entry
	ended   <-chan error
}

func (c *client) follow(name string) *follower {
	ctx, cancel := context.WithCancel(c.t.ctx)
	c.t.cleanup(func() error { cancel(); return nil })
	f := &follower{t: c.t, leaders: make(chan *lock.Entry)}
	f.ended = c.t.start(func() error {
		var last *lock.Entry
		reported, mayRepeat := false, false // after an outage, Watch reports the leader even if unchanged
		for e, err := range leader.Watch(ctx, c.Locker, name) {
			if errors.Is(err, lock.ErrUnavailable) {
				mayRepeat = reported
				continue
			}
			if err != nil {
				return err
			}
			repeated := mayRepeat && isSameHolder(e, last)
			if last, reported, mayRepeat = e, true, false; repeated {
				continue
			}
			select {
			case f.leaders <- e:
			case <-ctx.Done():
			}
		}
		return ctx.Err()
	})
	return f
}

func isSameHolder(a, b *lock.Entry) bool {
	return a == b || a != nil && b != nil && a.ID == b.ID
}

func (f *follower) next(bound time.Duration, what string) *lock.Entry {
	f.t.note("leader.Watch to report %s", what)
	timer := time.NewTimer(bound)
	defer timer.Stop()
	select {
	case e := <-f.leaders:
		return e
	case err := <-f.ended:
		f.t.fail("leader.Watch ended before it reported %s: %w", what, markTimeout(orNone(err)))
	case <-timer.C:
		f.t.must(timingf("waited %v for leader.Watch to report %s", bound, what))
	}
	return nil
}

func (f *follower) wantNone(bound time.Duration, what string) {
	if e := f.next(bound, what); e != nil {
		f.t.fail("leader.Watch reported %+v, want %s", *e, what)
	}
}

// wantHolder expects the holder that c sees. Before it, there may be a moment without one.
func (f *follower) wantHolder(c *client, name string, bound time.Duration, what string) {
	e := f.next(bound, what)
	if e == nil {
		e = f.next(bound, what)
	}
	if all := c.inspect(name); e == nil || len(all) == 0 || e.ID != all[0].ID {
		f.t.fail("leader.Watch reported %+v, want %s, the first of %+v", e, what, all)
	}
}

func watchReportsChanges(_ context.Context, t *tester) error {
	a, b, name, ttl := t.open(), t.open(), t.name(), t.ttl(time.Minute)
	f := t.open().follow(name)
	f.wantNone(opBound, "that the lock was never held")
	for range t.count(2, 20) {
		h := a.take(name, lock.TTL(ttl))
		f.wantHolder(a, name, soon, "a new holder")
		var next handle
		waiting := t.start(func() error { next = b.take(name, lock.TTL(ttl)); return nil })
		t.must(markTimeout(a.extend(h, ttl)))
		t.pause(100 * time.Millisecond) // time for the waiter to join the queue
		a.free(h)
		t.must(t.await("a waiter to get the lock", 2*opBound, waiting))
		f.wantHolder(b, name, soon, "the waiter that got the lock")
		b.free(next)
		f.wantNone(soon, "that the lock was released")
	}
	return nil
}

func watchReportsExpiry(_ context.Context, t *tester) error {
	a, p := t.openMaybeVia()
	b, name, ttl := t.open(), t.name(), t.ttl(time.Second)
	f := b.follow(name)
	f.wantNone(opBound, "that the lock was never held")
	a.take(name, lock.TTL(ttl), lock.NoRenew())
	if p != nil {
		p.SetMode(faultproxy.Blackhole) // otherwise the holder would free the lock itself
		defer p.SetMode(faultproxy.Pass)
	}
	if f.next(soon, "a new holder") == nil {
		return errors.New("leader.Watch reported twice that there is no holder")
	}
	f.wantNone(ttl+pollBound, "that the lock has expired")
	return nil
}

func watchSurvivesCut(_ context.Context, t *tester) error {
	p, a, name, ttl := t.proxy(), t.open(), t.name(), lock.TTL(t.ttl(time.Minute))
	f := t.openVia(p).follow(name)
	f.wantNone(opBound, "that the lock was never held")
	t.settled(p) // the watch is in place
	p.SetMode(faultproxy.Refuse)
	p.Cut()
	h := a.take(name, ttl)
	t.pause(200 * time.Millisecond)
	p.SetMode(faultproxy.Pass)
	f.wantHolder(a, name, opBound, "the holder that it has missed")
	for range 2 { // polling finds the first change in time only by chance, and then not the second
		a.free(h)
		f.wantNone(soon, "a release after the cut")
		h = a.take(name, ttl)
		f.wantHolder(a, name, soon, "a new holder after the cut")
	}
	a.free(h)
	return nil
}
