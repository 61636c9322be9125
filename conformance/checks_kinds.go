package conformance

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/interlock-go/lock"
)

var kindChecks = []check{
	{
		Name: "kinds-are-said",
		Rule: "The store grants the kinds of lock that it promises. Any other kind gives ErrUnsupported, and a wrong number of slots ErrInvalid.",
		run:  kindsAreSaid,
	},
	{
		Name: "readers-share", not: onlyShared,
		Rule: "Any number of readers can hold a lock together, but never beside a writer.",
		run:  readersShare,
	},
	{
		Name: "readers-and-writers", not: onlyShared,
		Rule: "Readers and writers exclude each other under load, and no update under the lock is lost.",
		run:  readersAndWriters,
	},
	{
		Name: "writer-gets-its-turn", not: onlyShared,
		Rule: "A writer gets the lock even if new readers come all the time.",
		run:  writerGetsItsTurn,
	},
	{
		Name: "crash-frees-its-place", not: onlyKinds, needs: children,
		Rule: "If one of several holders is killed, its place is free after its TTL, whatever the others do.",
		run:  crashFreesItsPlace,
	},
}

// kinds has the options for locks that several may hold.
var kinds = map[string]lock.Option{"shared": lock.Shared(), "slots": lock.Slots(2)}

// eachKind calls f for each kind of lock that the store promises, at the same time.
func (t *tester) eachKind(f func(kind lock.Option) error) error {
	all := []lock.Option{lock.Slots(1)}
	if t.promise().Shared {
		all = append(all, lock.Shared())
	}
	if t.promise().Slots {
		all = append(all, lock.Slots(2))
	}
	return t.all(len(all), func(i int) error { return f(all[i]) })
}

func kindsAreSaid(ctx context.Context, t *tester) error {
	c := t.open()
	for kind, has := range map[string]bool{"shared": t.promise().Shared, "slots": t.promise().Slots} {
		h, err := c.try(t.name(), kinds[kind])
		if has {
			t.must(err)
			c.free(h)
			continue
		}
		if err == nil {
			c.free(h)
		}
		t.wantIs("TryAcquire of a kind that is not promised, "+kind, err, lock.ErrUnsupported)
	}
	h, err := c.try(t.name(), lock.Slots(0))
	if err == nil {
		c.free(h)
	}
	t.wantIs("TryAcquire of one of 0 slots", err, lock.ErrInvalid)
	return nil
}

func readersShare(ctx context.Context, t *tester) error {
	a, b, name := t.open(), t.open(), t.name()
	readers := []handle{a.take(name, lock.Shared()), a.take(name, lock.Shared()), b.take(name, lock.Shared())}
	for i, h := range readers {
		a.mustBeHeld(name, "readers hold it, one of them in the same client")
		b.mustBeHeld(name, "readers hold it")
		if err := h.Err(); err != nil {
			return fmt.Errorf("a reader beside others lost its lock: %w", err)
		}
		[]*client{a, a, b}[i].free(h)
	}
	writer := a.take(name)
	for _, c := range []*client{a, b} {
		h, err := c.try(name, lock.Shared())
		if err == nil {
			c.free(h)
			return errors.New("a reader got the lock while a writer holds it")
		}
		t.wantIs("TryAcquire of a reader while a writer holds the lock", err, lock.ErrHeld)
	}
	waiting := t.start(func() error {
		b.free(b.takeWithin(20*time.Second, name, lock.Shared()))
		return nil
	})
	t.pause(b.answersWithin(name))
	a.free(writer)
	if err := t.await("a reader to get the lock that a writer has freed", 20*time.Second, waiting); err != nil {
		return err
	}
	t.residue(name, soon)
	return nil
}

// sharedGuard detects a writer beside another holder.
type sharedGuard struct{ inside atomic.Int64 }

const writerInside = 1_000_000

func (g *sharedGuard) enter(weight int64) error {
	if n := g.inside.Add(weight); n > writerInside || n == writerInside && weight != writerInside {
		g.inside.Add(-weight)
		return fmt.Errorf("a writer was inside beside %d readers and %d writers: %w", n%writerInside, n/writerInside-1, errTwo)
	}
	return nil
}

func (g *sharedGuard) leave(weight int64) { g.inside.Add(-weight) }

func readersAndWriters(ctx context.Context, t *tester) error {
	name := t.name()
	clients := []*client{t.open(), t.open()}
	var g sharedGuard
	visits := 0 // guarded only by the lock, so that the race detector finds faults too
	loops := t.count(8, 200)
	err := t.all(3*len(clients), func(i int) error {
		c, weight, opts := clients[i%2], int64(1), []lock.Option{lock.Shared()}
		if i < 2 {
			weight, opts = writerInside, nil
		}
		for round := range loops {
			h := c.takeWithin(20*time.Second, name, opts...)
			if err := g.enter(weight); err != nil {
				return err
			}
			n := visits
			t.pause(holdTime(round, i))
			if weight == writerInside {
				visits = n + 1
			} else if visits != n {
				return fmt.Errorf("a writer wrote beside a reader: %w", errTwo)
			}
			g.leave(weight)
			c.free(h)
		}
		return nil
	})
	if err == nil && visits != 2*loops {
		err = fmt.Errorf("%d of %d updates under the lock were lost: %w", 2*loops-visits, 2*loops, errTwo)
	}
	return err
}

func writerGetsItsTurn(ctx context.Context, t *tester) error {
	name := t.name()
	clients := []*client{t.open(), t.open(), t.open()}
	stop := make(chan struct{})
	var grants atomic.Int64
	readers := t.start(func() error {
		return t.all(6, func(i int) error {
			c := clients[i%2]
			for {
				select {
				case <-stop:
					return nil
				default:
				}
				h := c.takeWithin(20*time.Second, name, lock.Shared())
				mine := grants.Add(1)
				t.pause(time.Duration(100+20*i) * time.Millisecond)
				// The latest reader waits for the next, or all would release together after a stall.
				for n := 0; n < 10 && grants.Load() == mine; n++ {
					t.pause(30 * time.Millisecond)
				}
				c.free(h)
			}
		})
	})
	t.pause(300 * time.Millisecond)
	var err error
	for range t.count(2, 20) {
		err = t.within(8*time.Second, func(ctx context.Context) error {
			h, err := clients[2].acquire(ctx, name)
			if err == nil {
				clients[2].free(h)
			}
			return err
		})
		if err != nil {
			err = fmt.Errorf("writer starved by a stream of readers: %w", markTimeout(err))
			break
		}
	}
	close(stop)
	return errors.Join(err, t.await("six readers to end their loops", 25*time.Second, readers))
}

func crashFreesItsPlace(ctx context.Context, t *tester) error {
	c := t.open()
	ttl := t.ttl(time.Second)
	for kind, has := range map[string]bool{"shared": t.promise().Shared, "slots": t.promise().Slots} {
		if !has {
			continue
		}
		name, dies := t.name(), t.child()
		if _, err := dies.do(order{Op: "take", As: "h", Name: name, TTL: ttl, Kind: kind, Wait: true, Within: opBound}); err != nil {
			return err
		}
		stays := c.take(name, kinds[kind])
		c.mustBeHeld(name, "two hold it together")
		dies.Kill()
		var wants []lock.Option // a writer has to wait for the other reader, too
		if kind == "slots" {
			wants = append(wants, kinds[kind])
		} else {
			c.free(stays)
		}
		next := c.takeWithin(ttl+2*soon, name, wants...)
		if kind == "slots" {
			if next.Slot() == stays.Slot() {
				return fmt.Errorf("two holders have the slot %d, after a third was killed", next.Slot())
			}
			c.free(stays)
		}
		c.free(next)
	}
	return nil
}
