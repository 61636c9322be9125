package conformance

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/interlock-go/lock"
)

var slotChecks = []check{
	{
		Name: "slots", not: onlySlots,
		Rule: "A lock has as many holders as slots. Except as Guarantees.NumberedSlots says, the smallest n counts if they differ, and an exclusive holder has the lock alone.",
		run:  slots,
	},
	{
		Name: "slots-under-load", not: onlySlots,
		Rule: "Under load there are never more holders than slots, and every caller gets a slot in the end.",
		run:  slotsUnderLoad,
	},
	{
		Name: "slots-have-numbers", not: onlySlots,
		Rule: "Each holder of one of n slots has a number from 0 to n-1, which does not change, and which no other holder has.",
		run:  slotsHaveNumbers,
	},
	{
		Name: "numbered-slots", not: onlyNumberedSlots,
		Rule: "With numbered slots a caller gets a free number below its own n, whatever n the holders gave. An exclusive holder occupies at least slot 0.",
		run:  numberedSlots,
	},
	{
		Name: "numbered-slots-are-kept", not: onlyNumberedSlots,
		Rule: "A numbered slot stays taken while it is renewed, and for its MinHold.",
		run:  numberedSlotsAreKept,
	},
	{
		Name: "break-frees-numbered-slot", not: onlyNumberedSlots, needs: []string{needInspect, needBreak},
		Rule: "Break takes away one slot and spares the others, also a slot that only its MinHold keeps.",
		run:  breakFreesNumberedSlot,
	},
	{
		Name: "slot-waiter-gets-its-turn", not: onlyNumberedSlots,
		Rule: "A waiter gets a slot even if one holder stays and the other acquires again at once.",
		run:  slotWaiterGetsItsTurn,
	},
}

// slotsExcludeWriters reports whether every slot conflicts with an exclusive lock on the name.
func slotsExcludeWriters(g lock.Guarantees) bool { return !g.NumberedSlots || g.Shared }

func slots(ctx context.Context, t *tester) error {
	a, b, name := t.open(), t.open(), t.name()
	three := lock.Slots(3)
	held := []handle{a.take(name, three), a.take(name, three), b.take(name, three)}
	for _, c := range []*client{a, b} {
		h, err := c.try(name, three)
		if err == nil {
			c.free(h)
			return errors.New("TryAcquire got the lock, although all three slots are held")
		}
		t.wantIs("TryAcquire of a fourth slot of three", err, lock.ErrHeld)
	}
	waiting := t.start(func() error {
		b.free(b.takeWithin(20*time.Second, name, three))
		return nil
	})
	t.pause(b.answersWithin(name))
	a.free(held[1])
	if err := t.await("a waiter to get the slot that was freed", 20*time.Second, waiting); err != nil {
		return err
	}
	b.mustBeHeld(name, "two of three slots are held")
	a.free(held[0])
	b.free(held[2])
	h := a.take(name)
	if slotsExcludeWriters(t.promise()) {
		b.mustBeFull(name, 3, "the lock has an exclusive holder")
	}
	a.free(h)
	t.residue(name, soon)
	if t.promise().NumberedSlots {
		return nil
	}
	return leastSlotsCount(t, a, b)
}

// leastSlotsCount lets holders name different numbers of slots, as while a new one is rolled
// out. Readers are holders of a lock with any number.
func leastSlotsCount(t *tester, a, b *client) error {
	many := []lock.Option{lock.Slots(5)}
	if t.promise().Shared {
		many = append(many, lock.Shared())
	}
	for i, many := range many {
		name := t.name()
		held := []handle{a.take(name, many), b.take(name, many)}
		for range 2 {
			if h, err := b.try(name, lock.Slots(2)); err == nil {
				b.free(h)
				return fmt.Errorf("one of 2 slots was granted beside 2 other holders, kind %d: %w", i, errTwo)
			}
		}
		a.free(held[0])
		held[0] = a.take(name, lock.Slots(2))
		if h, err := a.try(name, many); err == nil {
			a.free(h)
			return fmt.Errorf("there were 3 holders, though one named 2 slots, kind %d: %w", i, errTwo)
		}
		a.free(held[0])
		b.free(held[1])
		t.residue(name, soon)
	}
	return nil
}

func slotsUnderLoad(ctx context.Context, t *tester) error {
	name := t.name()
	clients := []*client{t.open(), t.open()}
	var inside atomic.Int64
	return t.all(6, func(i int) error {
		c := clients[i%2]
		for round := range t.count(8, 200) {
			h := c.takeWithin(20*time.Second, name, lock.Slots(2))
			n := inside.Add(1)
			t.pause(holdTime(round, i))
			inside.Add(-1)
			if n > 2 {
				return fmt.Errorf("%d holders of 2 slots: %w", n, errTwo)
			}
			c.free(h)
		}
		return nil
	})
}

func slotsHaveNumbers(ctx context.Context, t *tester) error {
	name := t.name()
	clients := []*client{t.open(), t.open()}
	var taken [3]atomic.Bool
	return t.all(6, func(i int) error {
		c := clients[i%2]
		for range t.count(8, 200) {
			h := c.takeWithin(20*time.Second, name, lock.Slots(len(taken)))
			n := h.Slot()
			if n < 0 || n >= len(taken) {
				return fmt.Errorf("one of %d slots has the number %d", len(taken), n)
			}
			if taken[n].Swap(true) {
				return fmt.Errorf("two holders have the slot %d", n)
			}
			t.pause(time.Duration(1+i%3) * time.Millisecond)
			if h.Slot() != n {
				return fmt.Errorf("a holder's slot was %d, and then %d", n, h.Slot())
			}
			taken[n].Store(false)
			c.free(h)
		}
		return nil
	})
}

// mustBeFull checks that none of n slots can be taken.
func (c *client) mustBeFull(name string, n int, why string) {
	h, err := c.try(name, lock.Slots(n))
	if err == nil {
		c.t.fail("TryAcquire got slot %d of %d, although %s: %w", h.Slot(), n, why, errTwo)
	}
	c.t.wantIs("TryAcquire of a slot while "+why, err, lock.ErrHeld)
}

func numberedSlots(_ context.Context, t *tester) error {
	a, b, name := t.open(), t.open(), t.name()
	name += strings.Repeat("\xff", lock.MaxNameLen-len(name)) // derived names are longer still
	held := []handle{a.take(name, lock.Slots(2)), a.take(name, lock.Slots(2))}
	third := b.take(name, lock.Slots(3))
	if third.Slot() != 2 {
		return fmt.Errorf("got slot %d of 3 while slots 0 and 1 were held: %w", third.Slot(), errTwo)
	}
	a.mustBeFull(name, 3, "all are held")
	b.free(third)
	b.mustBeFull(name, 2, "only slot 2 is free")
	third = b.take(name, lock.Slots(3))
	a.free(held[0])
	a.free(held[1])
	if slotsExcludeWriters(t.promise()) {
		a.mustBeHeld(name, "slot 2 is held")
	} else {
		writer, second := a.take(name), b.take(name, lock.Slots(2))
		b.mustBeFull(name, 3, "an exclusive holder and two others have them")
		a.free(writer)
		b.free(second)
	}
	b.free(third)
	t.residue(name, soon)
	return nil
}

func numberedSlotsAreKept(_ context.Context, t *tester) error {
	a, b, name, ttl := t.open(), t.open(), t.name(), t.ttl(time.Second)
	stays, began, hold := a.take(name, lock.Slots(2)), time.Now(), 3*ttl
	h := a.take(name, lock.Slots(2), lock.TTL(ttl), lock.MinHold(hold))
	var took time.Duration
	waiting := t.start(func() error {
		next := b.takeWithin(hold+opBound, name, lock.Slots(2))
		took = time.Since(began)
		b.free(next)
		return nil
	})
	t.pause(ttl * 3 / 2)
	t.must(markTimeout(h.Err()))
	a.free(h)
	t.must(t.await("a waiter to get the slot after its MinHold", hold+2*opBound, waiting))
	if took < hold { // a stall can end the session that keeps it
		return timingf("another got the slot after %v, MinHold is %v", took, hold)
	}
	a.free(stays)
	return nil
}

func slotWaiterGetsItsTurn(ctx context.Context, t *tester) error {
	a, b, name, two := t.open(), t.open(), t.name(), lock.Slots(2)
	stays, h := a.take(name, two), a.take(name, two)
	done, stop := context.WithCancel(ctx)
	defer stop()
	looping := t.start(func() error {
		for done.Err() == nil {
			t.pause(200 * time.Millisecond)
			a.free(h)
			h = a.takeWithin(20*time.Second, name, two)
		}
		a.free(h)
		return nil
	})
	for range t.count(3, 20) {
		b.free(b.takeWithin(5*time.Second, name, two))
		t.pause(300 * time.Millisecond)
	}
	stop()
	t.must(t.await("a worker to end its loop", 25*time.Second, looping))
	a.free(stays)
	return nil
}

func breakFreesNumberedSlot(ctx context.Context, t *tester) error {
	a, b, name, two := t.open(), t.open(), t.name(), lock.Slots(2)
	stays := b.take(name, two)
	spared := b.inspect(name)[0]
	for _, released := range []bool{false, true} {
		h := a.take(name, two, lock.MinHold(t.ttl(30*time.Second)))
		if released {
			a.free(h)
		}
		for _, e := range b.inspect(name) {
			if e.ID != spared.ID {
				t.must(lock.Break(ctx, b.Locker, e))
			}
		}
		if !released {
			t.wantIs("Extend after Break", a.extend(h, h.TTL()), lock.ErrLost)
			b.mustBeFull(name, 2, "the holder has not released its slot since Break")
			t.wantIs("Release after Break", a.release(h), lock.ErrLost)
		}
		b.free(b.takeWithin(4*soon, name, two))
	}
	t.must(b.extend(stays, stays.TTL()))
	b.free(stays)
	return nil
}
