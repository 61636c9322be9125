package conformance

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/interlock-go/lock"
)

var exclusionChecks = []check{
	{
		Name: "goroutines-exclude",
		Rule: "Two goroutines of one process, on one Locker, exclude each other.",
		run:  goroutinesExclude,
	},
	{
		Name: "clients-exclude", bound: manyCallsBound,
		Rule: "Two clients exclude each other under load, and no acquisition is lost.",
		run:  clientsExclude,
	},
	{
		Name: "same-owner-excludes",
		Rule: "Two acquisitions with the same owner label exclude each other.",
		run:  sameOwnerExcludes,
	},
	{
		Name: "others-get-their-turn",
		Rule: "A client with many waiters does not keep a lock for ever: other clients get their turn.",
		run:  othersGetTheirTurn,
	},
	{
		Name: "fifo", not: onlyFIFO,
		Rule: "If the store promises FIFO, clients get the lock in the order in which they began to wait.",
		run:  fifo,
	},
	{
		Name: "all-or-none", bound: manyCallsBound,
		Rule: "All and TryAll take every name or none, and All holds no later name while it waits for one.",
		run:  allOrNone,
	},
}

func goroutinesExclude(ctx context.Context, t *tester) error {
	c, name := t.open(), t.name()
	h := c.take(name)
	if err := t.all(2, func(int) error {
		c.mustBeHeld(name, "another goroutine of the same client holds it")
		return nil
	}); err != nil {
		return err
	}
	err := c.untilAnswered(name, func(d time.Duration) error {
		return t.within(d, func(ctx context.Context) error {
			h, err := c.acquire(ctx, name)
			if err == nil {
				c.free(h)
			}
			return err
		})
	})
	t.wantIs("Acquire of a lock that another goroutine of the same client held until ctx ended", err, context.DeadlineExceeded, lock.ErrHeld)
	c.free(h)

	var g guard
	return t.all(t.count(8, 100), func(int) error {
		for range t.count(10, 200) {
			h := c.takeWithin(20*time.Second, name)
			if err := g.enter(); err != nil {
				return fmt.Errorf("goroutines of one client: %w", err)
			}
			g.leave()
			c.free(h)
		}
		return nil
	})
}

// holdTime is how long a caller keeps the lock in a check under load. The first hold outlasts
// a waiter's polling interval, so that a second holder is found by design and not by chance.
func holdTime(round, caller int) time.Duration {
	if round == 0 {
		return 300 * time.Millisecond
	}
	return time.Duration(1+caller%3) * time.Millisecond
}

func clientsExclude(ctx context.Context, t *tester) error {
	name := t.name()
	clients := []*client{t.open(), t.open(), t.open()}
	var g guard
	visits := 0 // guarded only by the lock, so that the race detector finds faults too
	loops := t.count(15, 300)
	err := t.all(2*len(clients), func(i int) error {
		c := clients[i%len(clients)]
		for round := range loops {
			h := c.takeWithin(20*time.Second, name)
			if err := g.enter(); err != nil {
				return err
			}
			n := visits
			t.pause(holdTime(round, i))
			visits = n + 1
			g.leave()
			c.free(h)
		}
		return nil
	})
	if err != nil {
		return err
	}
	if want := 2 * len(clients) * loops; visits != want {
		return fmt.Errorf("%d of %d updates under the lock were lost: %w", want-visits, want, errTwo)
	}
	return nil
}

func sameOwnerExcludes(ctx context.Context, t *tester) error {
	name := t.name()
	label := lock.Owner("the same label")
	clients := []*client{t.open(label), t.open(label)}
	h := clients[0].take(name)
	for _, c := range clients {
		c.mustBeHeld(name, "an acquisition with the same owner label holds it")
	}
	clients[0].free(h)

	var g guard
	end := time.Now().Add(time.Duration(t.count(1, 10)) * time.Second)
	return t.all(8, func(i int) error {
		c := clients[i%2]
		for time.Now().Before(end) {
			h, err := c.try(name)
			if errors.Is(err, lock.ErrHeld) {
				t.pause(time.Millisecond)
				continue
			}
			t.must(markTimeout(err))
			if err := g.enter(); err != nil {
				return fmt.Errorf("acquisitions with one owner label: %w", err)
			}
			t.pause(5 * time.Millisecond)
			g.leave()
			c.free(h)
		}
		return nil
	})
}

func othersGetTheirTurn(ctx context.Context, t *tester) error {
	name := t.name()
	busy, other := t.open(), t.open()
	stop := make(chan struct{})
	loops := t.start(func() error {
		return t.all(4, func(int) error {
			for {
				select {
				case <-stop:
					return nil
				default:
				}
				h := busy.takeWithin(opBound, name)
				t.pause(time.Millisecond)
				busy.free(h)
			}
		})
	})
	var err error
	for range 3 {
		err = t.within(8*time.Second, func(ctx context.Context) error {
			h, err := other.acquire(ctx, name)
			if err == nil {
				other.free(h)
			}
			return err
		})
		if err != nil {
			err = fmt.Errorf("another client, with four goroutines, kept the lock to itself: %w", markTimeout(err))
			break
		}
	}
	close(stop)
	return errors.Join(err, t.await("four goroutines to end their loops", 25*time.Second, loops))
}

func fifo(ctx context.Context, t *tester) error {
	for range t.count(2, 20) {
		name := t.name()
		holder := t.open()
		h := holder.take(name)
		const waiters = 5
		order := make(chan int, waiters)
		var ends []<-chan error
		for i := range waiters {
			c := t.open()
			begins := c.answersWithin(name)
			ends = append(ends, t.start(func() error {
				h := c.takeWithin(20*time.Second, name)
				order <- i
				c.free(h)
				return nil
			}))
			// Usually this is much longer than it needs. Not every store can show that it waits.
			t.pause(begins)
			for end := time.Now().Add(soon); t.has(needInspect) && t.has(needWaiters) && len(holder.inspect(name)) < i+2 && time.Now().Before(end); {
				t.pause(20 * time.Millisecond)
			}
		}
		holder.free(h)
		for i := range waiters {
			if err := t.await("the waiters to get their turns", 20*time.Second, ends[i]); err != nil {
				return err
			}
		}
		for want := range waiters {
			if got := <-order; got != want {
				return timingf("waiter %d of %d got the lock when it was waiter %d's turn", got+1, waiters, want+1)
			}
		}
	}
	return nil
}

func allOrNone(ctx context.Context, t *tester) error {
	c, rival, prefix := t.open(), t.open(), t.name()
	names := []string{prefix + "a", prefix + "b", prefix + "c", prefix + "d"}
	blocker := rival.take(names[1])
	_, err := lock.TryAll(ctx, c.Locker, names)
	t.wantIs("TryAll of names of which one is held", err, lock.ErrHeld)
	for _, name := range []string{names[0], names[2], names[3]} {
		rival.free(rival.take(name))
	}

	var held lock.Handles
	done := t.start(func() (err error) {
		held, err = lock.All(ctx, c.Locker, names)
		return err
	})
	t.pause(300 * time.Millisecond) // All usually waits by then; the rest holds either way
	rival.free(rival.take(names[3]))
	rival.free(blocker)
	t.must(t.await("All, after the release of the held name", 3*opBound, done))
	for i, name := range names {
		rival.mustBeHeld(name, "All has returned it")
		c.free(held[i])
	}
	return nil
}
