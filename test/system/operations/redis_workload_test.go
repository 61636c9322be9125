//go:build linux

package operations

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/redis"
)

// The callers of a workload.
const (
	busyCaller    = "a busy Locker"
	clientCaller  = "a Locker on a user's client"
	idleCaller    = "an idle Locker"
	newCaller     = "a new Locker"
	releaseCaller = "a Locker that releases"
	closeCaller   = "a Locker that releases and closes"
)

const (
	busyInterval = 40 * time.Millisecond
	// An idle Locker makes one call in minIdle to 1.5 times that. Together they make one every half second.
	idleLockers = 24
	minIdle     = 12 * time.Second
	// newLockerDelay is the longest time between Open and a Locker's first lock.
	newLockerDelay = time.Second
)

// lockCall is a call that has returned. Each name is taken once.
type lockCall struct {
	caller, name string
	began, ended time.Time
	err          error
}

func (c lockCall) String() string {
	return fmt.Sprintf("%s of %s, %s to %s", c.name, c.caller, c.began.Format(timelineClock), c.ended.Format(timelineClock))
}

// lockCalls is what the callers have done in some time.
type lockCalls struct {
	all      []lockCall
	kept     []lockCall    // grants whose locks are still held
	released []lockCall    // releases whose locks must be free, at once or after the Locker's retries
	opened   []lock.Locker // they hold some of kept
}

// workload has callers that work on a group until the test ends. No lock expires meanwhile.
type workload struct {
	g        *redisGroup
	deadline time.Duration // of each call; 0 for none
	ctx      context.Context
	callers  sync.WaitGroup
	names    atomic.Int64

	// resting stops the arrivals while a rival tries the names, so that open Lockers do not pile up.
	resting atomic.Bool

	mu    sync.Mutex
	calls lockCalls
}

func newWorkload(g *redisGroup, deadline time.Duration) *workload {
	return &workload{g: g, deadline: deadline, ctx: g.Context()}
}

// start runs a caller with its own random numbers. Cleanups that were registered earlier wait for it.
func (w *workload) start(caller func(*rand.Rand)) {
	random := rand.New(rand.NewPCG(w.g.random.Uint64(), 0))
	w.callers.Go(func() { caller(random) })
	w.g.Cleanup(w.callers.Wait)
}

// sleep reports whether the test goes on.
func (w *workload) sleep(d time.Duration) bool {
	select {
	case <-w.ctx.Done():
		return false
	case <-time.After(d):
		return true
	}
}

func (w *workload) note(change func(*lockCalls)) {
	w.mu.Lock()
	defer w.mu.Unlock()
	change(&w.calls)
}

// call times and notes f.
func (w *workload) call(caller, name string, f func(context.Context) error) lockCall {
	ctx, cancel := w.ctx, func() {}
	if w.deadline > 0 {
		ctx, cancel = context.WithTimeout(ctx, w.deadline)
	}
	defer cancel()
	c := lockCall{caller: caller, name: name, began: time.Now()}
	c.err = f(ctx)
	c.ended = time.Now()
	if c.err != nil && w.ctx.Err() == nil {
		w.g.timeline.add("%v: %v", c, c.err)
	}
	w.note(func(calls *lockCalls) { calls.all = append(calls.all, c) })
	return c
}

func (w *workload) open(caller string) (l lock.Locker, ok bool) {
	c := w.call(caller, "Open", func(ctx context.Context) (err error) {
		l, err = w.g.openLocker(ctx, caller)
		return err
	})
	return l, c.err == nil
}

// take tries a new name. The handle is nil if that fails.
func (w *workload) take(caller string, l lock.Locker) (h *lock.Handle, c lockCall) {
	name := fmt.Sprint("name-", w.names.Add(1))
	c = w.call(caller, name, func(ctx context.Context) (err error) {
		h, err = l.TryAcquire(ctx, name, lock.TTL(time.Hour), lock.NoRenew())
		return err
	})
	return h, c
}

// keep takes a new name, and keeps it.
func (w *workload) keep(caller string, l lock.Locker) {
	if h, c := w.take(caller, l); h != nil {
		w.note(func(calls *lockCalls) { calls.kept = append(calls.kept, c) })
	}
}

// release frees a lock of a Locker that stays open, and so goes on trying after an error.
func (w *workload) release(caller string, h *lock.Handle) {
	c := w.call(caller, h.Name(), h.Release)
	w.note(func(calls *lockCalls) { calls.released = append(calls.released, c) })
}

// addBusy has a Locker take one name after another.
func (w *workload) addBusy(caller string, l lock.Locker) {
	w.start(func(*rand.Rand) {
		for w.sleep(busyInterval) {
			w.keep(caller, l)
		}
	})
}

func (w *workload) addUsersClient() {
	client := w.g.usersClient()
	w.g.Cleanup(func() { _ = client.Close() })
	l, err := redis.New(w.ctx, client, redis.Options{}, lock.Logger(w.g.timeline.logger(clientCaller)))
	w.g.must(err)
	w.g.Cleanup(func() { _ = l.Close() })
	w.addBusy(clientCaller, l)
}

// addIdle adds Lockers that take a name now and then. Every third one first releases its last.
func (w *workload) addIdle() {
	for i := range idleLockers {
		l := w.g.open(idleCaller)
		w.start(func(random *rand.Rand) {
			var last *lock.Handle
			for d := minIdle * time.Duration(i) / idleLockers; w.sleep(d); d = minIdle + time.Duration(random.Int64N(int64(minIdle/2))) {
				if i%3 > 0 {
					w.keep(idleCaller, l)
					continue
				}
				if last != nil {
					w.release(idleCaller, last)
				}
				last, _ = w.take(idleCaller, l)
			}
		})
	}
}

// addArrivals runs f at each interval, also while earlier calls have not returned. delay is below most.
func (w *workload) addArrivals(interval, most time.Duration, f func(delay time.Duration)) {
	w.start(func(random *rand.Rand) {
		for w.sleep(interval) {
			delay := time.Duration(random.Int64N(int64(most)))
			if !w.resting.Load() {
				w.callers.Go(func() { f(delay) })
			}
		}
	})
}

// addNew adds Lockers that open, take one name, and keep it.
func (w *workload) addNew() {
	w.g.Cleanup(func() { w.collect().close() })
	w.addArrivals(400*time.Millisecond, newLockerDelay, func(delay time.Duration) {
		if l, ok := w.open(newCaller); ok {
			w.sleep(delay)
			h, c := w.take(newCaller, l)
			w.note(func(calls *lockCalls) {
				if calls.opened = append(calls.opened, l); h != nil {
					calls.kept = append(calls.kept, c)
				}
			})
		}
	})
}

// addReleases adds callers that hold a name for up to 4 s. Some do so as "interlock run" does, whose
// Locker cannot repeat a release after Close.
func (w *workload) addReleases() {
	const longestHold = 4 * time.Second
	shared := w.g.open(releaseCaller)
	w.addArrivals(2*busyInterval, longestHold, func(hold time.Duration) {
		if h, _ := w.take(releaseCaller, shared); h != nil && w.sleep(hold) {
			w.release(releaseCaller, h)
		}
	})
	w.addArrivals(800*time.Millisecond, longestHold, func(hold time.Duration) {
		l, ok := w.open(closeCaller)
		if !ok {
			return
		}
		h, _ := w.take(closeCaller, l)
		if h == nil || !w.sleep(hold) {
			_ = l.Close()
			return
		}
		c := w.call(closeCaller, h.Name(), func(ctx context.Context) error { return errors.Join(h.Release(ctx), l.Close()) })
		if c.err == nil {
			w.note(func(calls *lockCalls) { calls.released = append(calls.released, c) })
		}
	})
}

// awaitGrants returns when each of the callers has got another lock.
func (w *workload) awaitGrants(callers ...string) {
	since := time.Now()
	for _, caller := range callers {
		w.g.await(caller+" to get a lock", func() (got bool) {
			w.note(func(calls *lockCalls) {
				got = slices.ContainsFunc(calls.kept, func(c lockCall) bool { return c.caller == caller && c.began.After(since) })
			})
			return got
		})
	}
}

// collect returns the calls since the last time.
func (w *workload) collect() (collected lockCalls) {
	w.note(func(calls *lockCalls) { collected, *calls = *calls, lockCalls{} })
	return collected
}

func (c lockCalls) close() {
	for _, l := range c.opened {
		_ = l.Close() // its lock may have been lost
	}
}

func (c lockCalls) failed() []lockCall {
	return slices.DeleteFunc(slices.Clone(c.all), func(c lockCall) bool { return c.err == nil })
}

// stops returns for how long the busy Locker got no lock, in all and at a time.
func (c lockCalls) stops() (total, longest time.Duration) {
	const shortest = 250 * time.Millisecond // that counts
	var last time.Time
	for _, grant := range c.kept {
		if grant.caller != busyCaller {
			continue
		}
		if gap := grant.ended.Sub(last); !last.IsZero() && gap > shortest {
			total, longest = total+gap, max(longest, gap)
		}
		last = grant.ended
	}
	return total, longest
}
