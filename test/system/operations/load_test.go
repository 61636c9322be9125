//go:build linux

package operations

import (
	"context"
	"errors"
	"math/rand/v2"
	"strconv"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/interlock-go/lock"
)

const (
	manyLocks      = 2000
	manyLockPrefix = "many-"
	// parallelCalls is how many of those locks are acquired or inspected at a time.
	parallelCalls = 64
	shortDeadline = 50 * time.Millisecond
)

// holdManyLocks makes the holder keep them like its others, and the rival try one now and then.
func holdManyLocks(c *Cell) {
	k := exclusiveKind
	if onPage("s3", "kubernetes")(c.setup) { // each renewal is a request, so docs/production.md asks for a longer TTL
		k.option = lock.TTL(2 * time.Minute)
	}
	holder, ctx := c.instance("holder"), c.Bounded()
	var acquiring errgroup.Group
	acquiring.SetLimit(parallelCalls)
	for i := range manyLocks {
		acquiring.Go(func() error {
			h, err := c.acquire(ctx, lock.Locker.Acquire, holder, manyLockPrefix+strconv.Itoa(i), k)
			if err == nil {
				c.keepHolding(holder, h, k)
			}
			return err
		})
	}
	c.Must(acquiring.Wait())
	c.Note("%d more locks are held", manyLocks)
	c.work(func() {
		for c.pause(time.Second) {
			if h, err := c.acquire(c.running, lock.Locker.TryAcquire, c.instance("rival"), manyLockPrefix+strconv.Itoa(rand.N(manyLocks)), k); err == nil {
				c.release(h)
			}
		}
	})
}

// startShortCalls makes each kind of call on the holder's Lockers, about twice a second.
func startShortCalls(c *Cell) {
	holder, held := c.instance("holder"), c.keptHandles()[0]
	const rivalsLock = "rivals"
	c.hold(c.instance("rival"), rivalsLock, exclusiveKind)
	acquire := func(take acquireFunc, name string, k kind) func(context.Context) {
		return func(ctx context.Context) {
			if h, err := c.acquire(ctx, take, holder, name, k); err == nil {
				c.releaseWithin(ctx, h)
			}
		}
	}
	c.track("tried")
	for _, call := range []func(context.Context){
		acquire(lock.Locker.TryAcquire, "tried", c.tokenKind),
		acquire(lock.Locker.Acquire, rivalsLock, exclusiveKind),
		func(ctx context.Context) {
			if err := held.Confirm(ctx); held.Err() == nil { // its holder reports a loss
				c.checkError(ctx, "holder", err)
			}
		},
		func(ctx context.Context) {
			if _, err := lock.Inspect(ctx, holder.plain, ExclusiveLock); !errors.Is(err, lock.ErrUnsupported) {
				c.checkError(ctx, "holder", err)
			}
		},
	} {
		c.work(func() {
			for c.pause(rand.N(time.Second)) {
				withShortDeadline(call)
			}
		})
	}
	c.work(func() { // it nearly always has its lock, so a release falls into each fault
		for c.running.Err() == nil {
			h, err := c.acquire(c.running, lock.Locker.Acquire, holder, "released", exclusiveKind)
			c.pause(time.Second / 2)
			if err == nil {
				withShortDeadline(func(ctx context.Context) { c.releaseWithin(ctx, h) })
			}
		}
	})
}

func withShortDeadline(call func(context.Context)) {
	ctx, cancel := context.WithTimeout(context.Background(), shortDeadline)
	defer cancel()
	call(ctx)
}
