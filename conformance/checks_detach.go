package conformance

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/faultproxy"
)

var detachChecks = []check{
	{
		Name: "detach-outlives-holder", needs: unwrap, not: onlyDetach,
		Rule: "A detached lock outlasts its TTL, Close and the process that took it, and expires at its time. Then its ticket is stale, and the next holder has a greater token.",
		run:  detachOutlivesHolder,
	},
	{
		Name: "detach-keeps-its-time", needs: unwrap, not: onlyDetach,
		Rule: "Resume, renewals and a second Detach never shorten a detached lock, and lengthen it only by the time that they ask for.",
		run:  detachKeepsItsTime,
	},
	{
		Name: "detach-races-renewals", needs: unwrap, not: onlyDetach,
		Rule: "Renewals that are under way during Detach, or arrive after it, neither shorten nor end the lock.",
		run:  detachRacesRenewals,
	},
	{
		Name: "detach-cut-off-resumer", needs: []string{needUnwrap, needNetwork}, not: onlyDetach,
		Rule: "A process that is cut off under a ticket loses its Handle before another can resume the lock, and never frees it. Nor does a lost reply to Detach or Resume.",
		run:  detachCutOffResumer,
	},
	{
		Name: "detach-ticket", needs: unwrap, not: onlyDetach,
		Rule: "A ticket is one shell-safe word, with which another client continues the lock under the same token, and gets the same ticket again. Its Release wakes a waiter and leaves nothing behind.",
		run:  detachTicket,
	},
	{
		Name: "detach-stale-ticket", needs: unwrap, not: onlyDetach,
		Rule: "The ticket of a lock that has ended gives ErrLost. It does not take the lock again, and leaves the next holder alone.",
		run:  detachStaleTicket,
	},
	{
		Name: "detach-one-resumer", needs: unwrap, not: onlyDetach,
		Rule: "Of several clients that resume one ticket at once, one holds the lock and the others get ErrHeld.",
		run:  detachOneResumer,
	},
	{
		Name: "detach-other-prefix", needs: []string{needUnwrap, needURL}, not: onlyDetach,
		Rule: "A ticket of another prefix gives ErrInvalid, and changes nothing.",
		run:  detachOtherPrefix,
	},
	{
		Name: "detach-break", needs: []string{needUnwrap, needInspect, needBreak}, not: onlyDetach,
		Rule: "Inspect and List show a detached lock once, with its time left. Break frees it at once, or when a process that works under its ticket calls Release or Detach.",
		run:  detachBreak,
	},
	{
		Name: "detach-is-refused", not: onlyNoDetach,
		Rule: "Without Guarantees.Detach, the option Detachable gives ErrUnsupported before the lock is asked for.",
		run:  detachIsRefused,
	},
}

func onlyDetach(g lock.Guarantees) string {
	if !g.Detach {
		return "a lock of " + g.Backend + " cannot be detached"
	}
	return ""
}

func onlyNoDetach(g lock.Guarantees) string {
	if g.Detach {
		return "a lock of " + g.Backend + " can be detached"
	}
	return ""
}

// each runs the cases at the same time.
func (t *tester) each(cases ...func()) error {
	return t.all(len(cases), func(i int) error { cases[i](); return nil })
}

func detachOutlivesHolder(_ context.Context, t *tester) error {
	b, ttl := t.open(), t.ttl(2*time.Second)
	d := t.grain(ttl + time.Second)
	return t.each(func() {
		a := t.open()
		lease := a.detach(a.takeDetachable(t.name(), ttl), d)
		t.must(markTimeout(a.Close()))
		b.awaitExpiry(lease, "after Detach and Close")
	}, func() {
		a := t.open()
		beside := a.take(t.name(), lock.TTL(ttl)) // it may keep a session alive that the other lock was part of
		b.awaitExpiry(a.detach(a.takeDetachable(t.name(), ttl), d), "while the client that detached it lives on")
		_ = a.release(beside)
	}, func() {
		if !t.has(needChildren) {
			return
		}
		holder, name := t.child(), t.name()
		taken, err := holder.do(order{Op: "take", As: "h", Name: name, TTL: ttl, Detachable: true})
		t.must(markTimeout(err))
		began := time.Now()
		r, err := holder.do(order{Op: "detach", As: "h", TTL: d})
		t.must(markTimeout(err))
		holder.Kill()
		b.awaitExpiry(detached{name, r.Ticket, lock.Token(taken.Token), began.Add(d), time.Now().Add(d)}, "after its process was killed")
	})
}

func detachKeepsItsTime(_ context.Context, t *tester) error {
	a, b, ttl := t.open(), t.open(), t.ttl(2*time.Second)
	short, long := t.grain(ttl+time.Second), t.grain(ttl+t.expiryLag()+500*time.Millisecond)
	start := func(d time.Duration) detached { return a.detach(a.takeDetachable(t.name(), ttl), d) }
	// visit resumes the lock, renews it, and leaves without Release.
	visit := func(c *client, lease *detached) {
		t.must(markTimeout(c.extend(c.resume(*lease, lock.TTL(ttl)), ttl)))
		t.must(markTimeout(c.Close()))
		if end := time.Now().Add(ttl); end.After(lease.latest) {
			lease.latest = end
		}
	}
	return t.each(func() {
		c, lease := t.open(), start(long)
		visit(c, &lease)
		b.awaitExpiry(lease, "after an early Resume with a short TTL")
	}, func() {
		c, lease := t.open(), start(long)
		t.pause(time.Until(lease.until) - ttl*3/4)
		visit(c, &lease)
		b.awaitExpiry(lease, "after a late Resume with a short TTL")
	}, func() {
		lease := start(long)
		if again := b.detach(b.resume(lease, lock.TTL(ttl)), ttl); again.latest.After(lease.latest) {
			lease.latest = again.latest
		}
		b.awaitExpiry(lease, "after a second Detach for a shorter time")
	}, func() {
		b.awaitExpiry(b.detach(b.resume(start(short), lock.TTL(ttl)), long), "after a second Detach for a longer time")
	}, func() {
		lease := start(short)
		h := b.resume(lease, lock.TTL(ttl))
		t.pause(time.Until(lease.latest) + time.Second)
		a.mustBeHeldBy(h, "it was resumed, and its Handle renews it")
		b.free(h)
	})
}

func detachRacesRenewals(_ context.Context, t *tester) error {
	b, ttl := t.open(), t.ttl(2*time.Second)
	d := t.grain(ttl + time.Second)
	// race detaches while four goroutines renew.
	race := func(c *client, h handle) {
		var renewing sync.WaitGroup
		defer renewing.Wait()
		for range 4 {
			renewing.Go(func() {
				for c.extend(h, ttl) == nil {
					time.Sleep(5 * time.Millisecond)
				}
			})
		}
		t.pause(20 * time.Millisecond)
		b.awaitExpiry(c.detach(h, d), "after renewals beside Detach")
	}
	return t.each(func() {
		a := t.open()
		race(a, a.takeDetachable(t.name(), ttl))
	}, func() {
		a := t.open()
		race(a, a.resume(b.detach(b.takeDetachable(t.name(), ttl), ttl), lock.TTL(ttl)))
	}, func() {
		if !t.has(needNetwork) {
			return
		}
		p := t.proxy()
		a := t.openVia(p)
		h := a.takeDetachable(t.name(), ttl)
		p.SetMode(faultproxy.HoldRequests)
		_ = t.within(100*time.Millisecond, func(ctx context.Context) error { return h.Extend(ctx, ttl) })
		deliver := time.AfterFunc(200*time.Millisecond, p.Overtake()) // a client with one connection waits for it
		defer deliver.Stop()
		b.awaitExpiry(a.detach(h, d), "after a renewal that Detach overtook")
	})
}

func detachCutOffResumer(ctx context.Context, t *tester) error {
	b, ttl := t.open(), t.ttl(2*time.Second)
	// intact checks that the lock has lasted, and releases it.
	intact := func(lease detached, why string) {
		t.pause(500 * time.Millisecond) // time for a Free that should not be sent
		b.mustBeHeld(lease.name, why)
		b.free(b.resume(lease, lock.MaxWait(opBound)))
	}
	// lose drops the replies to a call.
	lose := func(p *faultproxy.Proxy, call func(context.Context) error) {
		p.SetMode(faultproxy.DropReplies)
		defer p.SetMode(faultproxy.Pass)
		t.wantIs("a call whose replies were lost", t.within(300*time.Millisecond, call), context.DeadlineExceeded)
	}
	return t.each(func() {
		p, lease := t.proxy(), b.takeDetached()
		a := t.openVia(p)
		h := a.resume(lease, lock.TTL(ttl))
		p.SetMode(faultproxy.Blackhole)
		next := b.resume(lease, lock.MaxWait(opBound))
		if h.Err() == nil {
			t.fail("another resumed the lock while a Handle that was cut off still trusted it: %w", errTwo)
		}
		t.wantLost(t.lossOf(h, soon, "the Context of a Handle that was cut off to end"), lease.name)
		b.detach(next, ttl)
		p.SetMode(faultproxy.Pass)
		_, err := h.Detach(ctx, ttl)
		t.wantIs("Detach of a resumed lock after its loss", err, lock.ErrLost)
		t.wantIs("Release of a resumed lock after its loss", a.release(h), lock.ErrLost)
		_ = a.Close() // it may report the connection that was cut
		intact(lease, "only a Handle that had lost it was released")
	}, func() {
		p, lease := t.proxy(), b.takeDetached()
		a := t.openVia(p)
		a.detach(a.resume(lease, lock.TTL(ttl)), ttl) // so that the client has made its connections
		lose(p, func(ctx context.Context) error {
			_, err := lock.Resume(ctx, a.Locker, lease.ticket, lock.TTL(ttl))
			return err
		})
		intact(lease, "only the reply to a Resume was lost")
	}, func() {
		p, lease := t.proxy(), b.takeDetached()
		a := t.openVia(p)
		h := a.resume(lease, lock.TTL(ttl))
		lose(p, func(ctx context.Context) error { _, err := h.Detach(ctx, t.ttl(3*time.Minute)); return err })
		_ = a.Close() // it may report the connection that was cut
		intact(lease, "only the reply to a second Detach was lost")
	})
}

var shellSafe = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9_.-]*$`)

func detachTicket(_ context.Context, t *tester) error {
	a, b, c := t.open(), t.open(), t.open()
	name := t.name() + " '$\n\xff"
	name += strings.Repeat("n", lock.MaxNameLen-len(name))
	h := a.takeDetachable(name, t.ttl(20*time.Second))
	lease := a.detach(h, t.ttl(time.Minute))
	if !shellSafe.MatchString(lease.ticket) {
		return fmt.Errorf("the ticket %q is not one shell-safe word", lease.ticket)
	}
	if h.Err() == nil {
		return errors.New("a Handle still trusts its lock after Detach")
	}
	_ = a.release(h) // as a deferred call would
	b.mustBeHeld(name, "it is detached")
	var next handle
	waiting := t.start(func() error { next = c.takeWithin(3*opBound, name, t.withToken()...); return nil })
	for _, resumer := range []*client{b, a} {
		if again := resumer.detach(resumer.resume(lease), t.ttl(2*time.Minute)); again.ticket != lease.ticket {
			return fmt.Errorf("after Resume and Detach the ticket is %q, want %q", again.ticket, lease.ticket)
		}
	}
	resumed := b.resume(lease)
	a.mustBeHeldBy(resumed, "it was resumed")
	b.free(resumed)
	t.must(t.await("a waiter to get a lock that was released with its ticket", soon, waiting))
	t.wantLaterToken(h, next)
	c.free(next)

	lease = a.takeDetached() // a plain name, which Server.Residue may need
	b.free(b.resume(lease))
	t.residue(lease.name, 2*soon)
	return nil
}

func detachStaleTicket(_ context.Context, t *tester) error {
	a, b := t.open(lock.Owner("the same label")), t.open(lock.Owner("the same label"))
	lease := a.takeDetached()
	stale := func(when string) {
		_, err := b.tryResume(lease.ticket)
		t.wantIs("Resume of a released lock "+when, err, lock.ErrLost)
	}
	b.free(b.resume(lease))
	stale("that is free")
	h, err := a.try(lease.name)
	if err != nil {
		return fmt.Errorf("TryAcquire after a stale ticket was refused: %w", markTimeout(err))
	}
	stale("that another holds")
	b.mustBeHeldBy(h, "only a stale ticket was used")
	t.must(markTimeout(a.extend(h, h.TTL())))
	a.free(h)
	later := a.detach(a.takeDetachable(lease.name, t.ttl(20*time.Second)), t.ttl(time.Minute))
	stale("that another has detached")
	b.free(b.resume(later))
	return nil
}

func detachOneResumer(_ context.Context, t *tester) error {
	a, b := t.open(), t.open()
	clients, lease := []*client{a, a, b, t.open()}, a.takeDetached()
	for range t.count(3, 50) {
		var holders atomic.Int64
		handles := make([]handle, len(clients))
		t.must(t.all(len(clients), func(i int) (err error) {
			if handles[i], err = clients[i].tryResume(lease.ticket); err != nil {
				t.wantIs("Resume beside others", err, lock.ErrHeld)
			} else if holders.Add(1) > 1 {
				return fmt.Errorf("two Handles have one ticket's lock: %w", errTwo)
			}
			return nil
		}))
		if holders.Load() == 0 {
			return timingf("none of %d clients could resume the lock", len(clients))
		}
		for i, h := range handles {
			if h != nil {
				clients[i].detach(h, t.ttl(time.Minute))
			}
		}
	}
	b.free(b.resume(lease))
	return nil
}

func detachOtherPrefix(ctx context.Context, t *tester) error {
	l, err := t.runner.subject.Open(ctx, withParams(t.runner.server.URL, "prefix=other"+randomText(6)))
	if errors.Is(err, lock.ErrInvalid) {
		t.logf("the URL takes no further prefix: %v", err)
		return nil
	}
	t.must(markTimeout(err))
	t.cleanup(func() error { _ = l.Close(); return nil }) // other checks test Close
	a, other := t.open(), &client{t: t, Locker: l}
	lease := a.takeDetached()
	_, err = other.tryResume(lease.ticket)
	t.wantIs("Resume with another prefix", err, lock.ErrInvalid)
	a.free(a.resume(lease))
	return nil
}

func detachBreak(ctx context.Context, t *tester) error {
	a, b := t.open(), t.open()
	// shown returns the only entry of the lock.
	shown := func(lease detached) lock.Entry {
		all := b.inspect(lease.name)
		if len(all) != 1 || !all[0].Detachable || all[0].Token != 0 && all[0].Token != int64(lease.token) || all[0].Left < time.Minute && t.has(needLeft) {
			t.fail("a lock with token %d, detached for two minutes, has the entries %+v", lease.token, all)
		}
		return all[0]
	}
	idle := a.takeDetached()
	t.must(markTimeout(lock.Break(ctx, b.Locker, shown(idle))))
	b.mustBeFree(idle.name, 2*soon, "it was detached, and then broken")
	_, err := a.tryResume(idle.ticket)
	t.wantIs("Resume after Break", err, lock.ErrLost)

	busy := a.detach(a.takeDetachable(t.name()+"/job", t.ttl(20*time.Second)), t.ttl(2*time.Minute))
	h := a.resume(busy)
	if all := b.listed(ctx, busy.name); len(all) > 1 || len(all) == 1 && !all[0].Detachable {
		return fmt.Errorf("List shows a resumed lock as %+v", all)
	}
	t.must(markTimeout(lock.Break(ctx, b.Locker, shown(busy))))
	if next, err := b.try(busy.name); err == nil {
		if h.Err() == nil {
			return fmt.Errorf("Break freed a lock whose resumed Handle still trusts it: %w", errTwo)
		}
		b.free(next)
	}
	t.wantIs("Extend of a resumed lock after Break", a.extend(h, h.TTL()), lock.ErrLost)
	t.wantIs("Release of a resumed lock after Break", a.release(h), lock.ErrLost)
	b.mustBeFree(busy.name, 2*soon, "it was broken, and the Handle that had resumed it was released")

	step := a.takeDetached()
	h = a.resume(step)
	t.must(markTimeout(lock.Break(ctx, b.Locker, shown(step))))
	t.wantIs("Extend of a resumed lock after Break", a.extend(h, h.TTL()), lock.ErrLost)
	_, err = h.Detach(ctx, h.TTL())
	t.wantIs("Detach of a resumed lock after Break", err, lock.ErrLost)
	b.mustBeFree(step.name, 2*soon, "it was broken, and the Handle that had resumed it was detached")
	return nil
}

func detachIsRefused(_ context.Context, t *tester) error {
	a, b, name := t.open(), t.open(), t.name()
	h := a.take(name) // a call that asks for the lock first returns ErrHeld
	_, err := b.try(name, lock.Detachable())
	t.wantIs("TryAcquire with Detachable", err, lock.ErrUnsupported)
	a.free(h)
	return nil
}
