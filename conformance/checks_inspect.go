package conformance

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/base/clock"
)

var inspectChecks = []check{
	{
		Name: "inspect", needs: []string{needInspect},
		Rule: "Inspect returns a lock's holder, with the time since when and the time left, and nothing for a free lock. List finds the lock by the beginning of its name.",
		run:  inspects,
	},
	{
		Name: "inspect-held-for", needs: []string{needInspect},
		Rule: "Entry.HeldFor and HeldError.HeldFor count from the holder's grant, without its wait, or are 0.",
		run:  inspectsHeldFor,
	},
	{
		Name: "inspect-waiters", needs: []string{needInspect, needWaiters},
		Rule: "Inspect returns the waiters after the holder, in the order in which they came.",
		run:  inspectsWaiters,
	},
	{
		Name: "inspect-holders", needs: []string{needInspect}, not: onlyKinds,
		Rule: "Inspect and List return every holder of a lock with several holders, and none that has left.",
		run:  inspectsHolders,
	},
	{
		Name: "inspect-disturbs-nobody", needs: []string{needInspect},
		Rule: "TryAcquire gets a free lock even while others inspect it.",
		run:  inspectDisturbsNobody,
	},
	{
		Name: "break", needs: []string{needInspect, needBreak},
		Rule: "Break takes a lock away from the inspected holder, which learns of it before anybody else has the lock. Break never affects the next holder. After it, others get the lock when the holder releases it, whatever its MinHold is.",
		run:  breaks,
	},
	{
		Name: "break-ends-min-hold", needs: []string{needInspect, needBreak},
		Rule: "Break frees a lock that was released, and that only its MinHold keeps.",
		run:  breakEndsMinHold,
	},
}

// inspect returns the lock's holders and waiters.
func (c *client) inspect(name string) []lock.Entry {
	ctx, cancel := context.WithTimeout(c.t.ctx, opBound)
	defer cancel()
	c.t.note("Inspect")
	all, err := lock.Inspect(ctx, c.Locker, name)
	if err != nil {
		c.t.fail("inspecting a lock: %w", err)
	}
	return all
}

func inspects(ctx context.Context, t *tester) error {
	began := time.Now().Add(-time.Second) // clocks may differ a little
	a, b, name, ttl := t.open(lock.Owner("the holder")), t.open(), t.name(), t.ttl(time.Minute)
	if all := b.inspect(name); len(all) != 0 {
		return fmt.Errorf("a lock that nobody has taken has the entries %+v", all)
	}
	h := a.take(name, lock.TTL(ttl))
	all := b.inspect(name)
	if len(all) != 1 {
		return fmt.Errorf("a lock with one holder has the entries %+v", all)
	}
	token, _ := h.Token()
	switch e := all[0]; {
	case e.Name != name || e.ID == "" || e.Waits || e.Lost:
		return fmt.Errorf("the entry of a holder is %+v", e)
	case e.Owner != "the holder" && t.has(needOwner):
		return fmt.Errorf("the lock's owner is %q, want %q", e.Owner, "the holder")
	case (!e.Since.IsZero() || t.has(needOwner)) && // a store without labels may not know the time either
		(e.Since.Before(began) || e.Since.After(time.Now().Add(time.Second))):
		return fmt.Errorf("the lock's holder began to ask for it at %v, want about now, %v", e.Since, time.Now())
	case e.Left < 0 || e.Left > ttl || e.Left == 0 && onlyClock(t.promise()) == "" && t.has(needLeft):
		return fmt.Errorf("the lock has %v left, want up to its TTL of %v", e.Left, ttl)
	case e.Token != 0 && e.Token != int64(token):
		return fmt.Errorf("the lock's token is %d, its holder has %d", e.Token, token)
	}
	for prefix, want := range map[string]int{name: 1, name[:len(name)-1]: 1, name + "x": 0} {
		found := 0
		for e, err := range lock.List(ctx, b.Locker, prefix) {
			switch {
			case errors.Is(err, lock.ErrUnsupported): // the store keeps no names
				found = want
			case err != nil:
				return fmt.Errorf("listing locks: %w", err)
			case e.Name == name && e.ID == all[0].ID:
				found++
			}
		}
		if found != want {
			return fmt.Errorf("List of %q has the lock %q %d times, want %d", prefix, name, found, want)
		}
	}
	a.free(h)
	if all := b.inspect(name); len(all) != 0 {
		return fmt.Errorf("a lock that was released has the entries %+v", all)
	}
	return nil
}

func inspectsHeldFor(_ context.Context, t *tester) error {
	const wait = 3 * time.Second
	a, b, c, name := t.open(), t.open(), t.open(), t.name()
	asked := time.Now()
	h := a.take(name)
	granted := time.Now()
	var next handle
	waiting := t.start(func() error {
		next = b.takeWithin(wait+opBound, name)
		return nil
	})
	t.pause(wait)
	c.wantHeldFor(name, "a holder that has not waited", asked, granted)
	asked = time.Now()
	a.free(h)
	t.must(t.await("the waiter to get the lock", opBound, waiting))
	c.wantHeldFor(name, "a holder that has waited", asked, time.Now())
	b.free(next)
	return nil
}

// wantHeldFor checks what Inspect and a refusal say of a holder that got the lock between from and to.
func (c *client) wantHeldFor(name, who string, from, to time.Time) {
	const tolerance = 1500 * time.Millisecond // some clocks count whole seconds
	least := time.Since(to) - tolerance
	check := func(field string, got time.Duration) {
		if most := time.Since(from) + tolerance; got != 0 && (got < max(least, 0) || got > most) {
			c.t.fail("%s of %s is %v, want 0 or %v to %v", field, who, got, max(least, 0), most)
		}
	}
	if all := c.inspect(name); len(all) > 0 {
		check("Entry.HeldFor", all[0].HeldFor)
	}
	_, err := c.try(name)
	if held, ok := errors.AsType[*lock.HeldError](err); ok {
		check("HeldError.HeldFor", held.HeldFor)
	}
}

func inspectsWaiters(_ context.Context, t *tester) error {
	name, c := t.name(), t.open()
	a := t.open(lock.Owner("0"))
	h := a.take(name)
	var waiting []<-chan error
	for i := 1; i <= 3; i++ {
		w := t.open(lock.Owner(strconv.Itoa(i)))
		waiting = append(waiting, t.start(func() error {
			w.free(w.takeWithin(opBound, name))
			return nil
		}))
		t.until(fmt.Sprintf("%d waiters to be listed", i), opBound, func() bool { return len(c.inspect(name)) == i+1 })
	}
	for i, e := range c.inspect(name) {
		if e.Owner != strconv.Itoa(i) || e.Waits != (i > 0) {
			return fmt.Errorf("entry %d is %+v: want the holder, then the waiters 1 to 3", i, e)
		}
	}
	a.free(h)
	for _, w := range waiting {
		if err := t.await("a waiter to get the lock", opBound, w); err != nil {
			return err
		}
	}
	return nil
}

func inspectsHolders(ctx context.Context, t *tester) error {
	clients, c, ttl := []*client{t.open(lock.Owner("0")), t.open(lock.Owner("1"))}, t.open(), t.ttl(time.Minute)
	for kind, has := range map[string]bool{"shared": t.promise().Shared, "slots": t.promise().Slots} {
		if !has {
			continue
		}
		name := t.name()
		var held []handle
		for _, holder := range clients {
			held = append(held, holder.take(name, kinds[kind], lock.TTL(ttl)))
		}
		waiting := t.start(func() error {
			if slotsExcludeWriters(t.promise()) { // otherwise it would become a holder beside the second
				c.free(c.takeWithin(2*opBound, name))
			}
			return nil
		})
		if t.has(needWaiters) && slotsExcludeWriters(t.promise()) {
			t.until("a waiter to be listed behind two holders", opBound, func() bool { return len(c.inspect(name)) == 3 })
		}
		for left := range clients {
			if err := t.tells(c, name, ttl, left); err != nil {
				return fmt.Errorf("%s, %d of two holders are left: %w", kind, len(clients)-left, err)
			}
			clients[left].free(held[left])
		}
		if err := t.await("a waiter to get the lock that two have held", 2*opBound, waiting); err != nil {
			return err
		}
	}
	return nil
}

// tells checks what Inspect and List return for the holders "0" and "1". With first = 1
// the holder "0" has left.
func (t *tester) tells(c *client, name string, ttl time.Duration, first int) error {
	holders := slices.DeleteFunc(c.inspect(name), func(e lock.Entry) bool { return e.Waits })
	var listed []lock.Entry
	for e, err := range lock.List(t.ctx, c.Locker, name) {
		if errors.Is(err, lock.ErrUnsupported) { // the store keeps no names
			listed = slices.Clone(holders)
			break
		}
		if err != nil {
			return fmt.Errorf("listing locks: %w", err)
		}
		listed = append(listed, e)
	}
	for _, all := range [][]lock.Entry{holders, listed} {
		slices.SortFunc(all, func(a, b lock.Entry) int { return cmp.Compare(a.Owner, b.Owner) })
		if len(all) != 2-first {
			return fmt.Errorf("Inspect returns %+v, List %+v", holders, listed)
		}
		for i, e := range all {
			if e.Name != name || e.ID == "" || i > 0 && e.ID == all[0].ID || e.Owner != strconv.Itoa(first+i) && t.has(needOwner) || e.Left < 0 || e.Left > ttl || e.Left == 0 && onlyClock(t.promise()) == "" && t.has(needLeft) || e.Token != 0 {
				return fmt.Errorf("holder %d is %+v", first+i, e)
			}
		}
	}
	return nil
}

func inspectDisturbsNobody(_ context.Context, t *tester) error {
	a, b, name := t.open(), t.open(), t.name()
	asked, over := 0, make(chan struct{})
	asking := t.start(func() error {
		for {
			select {
			case <-over:
				return nil
			default:
				b.inspect(name)
				asked++
			}
		}
	})
	tried := 0
	for end := time.Now().Add(500 * time.Millisecond); time.Now().Before(end) || tried < 20; tried++ {
		h, err := a.try(name)
		if err != nil {
			return fmt.Errorf("try %d of a free lock, while another asks who has it: %w", tried+1, markTimeout(err))
		}
		a.free(h)
	}
	close(over)
	if err := t.await("the last Inspect", opBound, asking); err != nil {
		return err
	}
	t.logf("%d tries, while another client asked %d times", tried, asked)
	return nil
}

func breakEndsMinHold(ctx context.Context, t *tester) error {
	a, b, name := t.open(), t.open(), t.name()
	a.free(a.take(name, lock.MinHold(t.ttl(30*time.Second))))
	b.mustBeHeld(name, "its MinHold is not over")
	kept := b.inspect(name)
	if len(kept) != 1 {
		return fmt.Errorf("a lock that MinHold keeps has the entries %+v", kept)
	}
	if err := lock.Break(ctx, b.Locker, kept[0]); err != nil {
		return fmt.Errorf("breaking a lock that MinHold keeps: %w", err)
	}
	b.mustBeFree(name, 2*soon, "it was released, and Break has ended its MinHold")
	return nil
}

func breaks(ctx context.Context, t *tester) error {
	a, b, c, name := t.open(), t.open(), t.open(), t.name()
	ttl := t.ttl(1500 * time.Millisecond)
	h := a.take(name, lock.TTL(ttl))
	var next handle
	granted := make(chan time.Duration, 1)
	waiting := t.start(func() error {
		next = b.takeWithin(2*ttl+soon+opBound, name)
		granted <- clock.Common()
		return nil
	})
	held := c.inspect(name)[0]
	t.note("Break")
	if err := lock.Break(ctx, c.Locker, held); err != nil {
		return fmt.Errorf("breaking a held lock: %w", err)
	}
	var lastOK time.Duration
	for end := time.Now().Add(ttl + soon); ; t.pause(time.Millisecond) {
		now := clock.Common()
		if h.Err() != nil {
			break
		}
		if lastOK = now; time.Now().After(end) {
			return fmt.Errorf("%v after Break the holder still believes that it has the lock", ttl+soon)
		}
	}
	t.wantLost(h.Err(), name, lock.CauseTaken)
	if t.promise().Ends != lock.EndsClock { // the holder keeps others out until it releases the lock
		t.wantIs("Release of the lock that was broken", a.release(h), lock.ErrLost)
	}
	if err := t.await("the next to get the lock that was broken", ttl+soon+opBound, waiting); err != nil {
		return err
	}
	if at := <-granted; lastOK > at {
		return fmt.Errorf("the holder still trusted its lock %v after another had got the lock: %w", lastOK-at, errTwo)
	}
	t.wantIs("Release of the lock that was broken", a.release(h), lock.ErrLost)
	t.wantIs("Break of a holder that has released", lock.Break(ctx, c.Locker, held), lock.ErrReleased)
	if err := b.extend(next, next.TTL()); err != nil {
		return fmt.Errorf("a late Break of the last holder took the lock from the next: %w", err)
	}
	b.free(next)
	h = a.take(name, lock.MinHold(t.ttl(30*time.Second)))
	if err := lock.Break(ctx, c.Locker, c.inspect(name)[0]); err != nil {
		return fmt.Errorf("breaking a lock with MinHold: %w", err)
	}
	_ = a.release(h) // it may not know of Break yet
	b.mustBeFree(name, 2*soon, "its holder released it after Break")
	return nil
}
