//go:build linux

package operations

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"math/rand/v2"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/interlock-go/lock"
)

// The names of the application's locks.
const (
	ExclusiveLock = "exclusive"
	FencedLock    = "fenced"
	SharedLock    = "shared"
	SlotsLock     = "slots"
	LeaderLock    = "leader"
	TurnsLock     = "turns"
	SpreadGroup   = "spread"
	ShardPrefix   = "shard-"
)

// kind is a kind of lock.
type kind struct {
	option lock.Option
	limit  int // of holders
	fenced bool
}

var (
	exclusiveKind = kind{option: lock.Slots(1), limit: 1}
	fencedKind    = kind{option: lock.WithToken(), limit: 1, fenced: true}
	sharedKind    = kind{option: lock.Shared(), limit: math.MaxInt}
	slotKind      = kind{option: lock.Slots(2), limit: 2}
)

// instance is a copy of the application. Its two Lockers are the same unless tokens need another URL.
type instance struct {
	role          string
	plain, fenced lock.Locker
}

// application is the users of the store.
type application struct {
	// Holder is the Locker that has the held locks, and Rival the one that tries them. They are nil
	// in an Unwatched action.
	Holder, Rival lock.Locker

	ledger
	election

	checks    []check    // of the features
	instances []instance // those that are asked for new locks
	tokenKind kind       // fencedKind if the store has tokens
	running   context.Context
	cancel    context.CancelFunc
	workers   sync.WaitGroup

	lockersMu sync.Mutex
	lockers   []lock.Locker
}

// Open opens one more Locker as the set-up's users do. The cell closes it.
func (c *Cell) Open(url string, opts ...lock.SetupOption) lock.Locker {
	c.Helper()
	return c.open("action", url, opts...)
}

func (c *Cell) open(role, url string, opts ...lock.SetupOption) (l lock.Locker) {
	c.Helper()
	logger := slog.New(slog.NewTextHandler(os.Stdout, nil)).With("role", role)
	opts = append([]lock.SetupOption{lock.Logger(logger), lock.Owner(role)}, opts...)
	open := c.Store.Open
	if c.opener != nil {
		open = c.opener
	}
	var err error
	asApplication(func() { l, err = open(c.Bounded(), url, opts...) })
	c.Must(err)
	c.lockersMu.Lock()
	defer c.lockersMu.Unlock()
	c.lockers = append(c.lockers, l)
	return l
}

func (c *Cell) openInstance(role string) instance {
	in := instance{role: role, plain: c.open(role, c.Store.URL)}
	in.fenced = in.plain
	if url := c.Store.FencedURL; url != "" && url != c.Store.URL {
		in.fenced = c.open(role, url)
	}
	return in
}

func (a *application) instance(role string) instance {
	return a.instances[slices.IndexFunc(a.instances, func(in instance) bool { return in.role == role })]
}

// tokenURL returns the URL that gives tokens, if one does.
func (c *Cell) tokenURL() string { return cmp.Or(c.Store.FencedURL, c.Store.URL) }

func (c *Cell) startApplication() {
	c.running, c.cancel = context.WithCancel(c.Context())
	c.tokenKind = exclusiveKind
	if c.Store.FencedURL != "" {
		c.tokenKind = fencedKind
	}
	c.instances = []instance{c.openInstance("idle")}
	c.Store.AwaitQuarantine(c)
	c.Must(c.takeNewLocks(awaitTimeout))
	if !c.action.Unwatched {
		c.instances = append(c.instances, c.openInstance("holder"), c.openInstance("rival"))
		c.startEarlyFeatures()
	}
	c.Must(c.runOnce())
	if !c.action.Unwatched {
		c.startContests()
	}
	c.startFeatures()
}

// startContests starts the holder, the rival and the election.
func (c *Cell) startContests() {
	holder, rival := c.instance("holder"), c.instance("rival")
	c.Holder, c.Rival = holder.plain, rival.plain
	contest := func(name string, held, tried kind) {
		c.hold(holder, name, held)
		c.work(func() { c.keepTrying(rival, name, tried) })
	}
	contest(ExclusiveLock, exclusiveKind, exclusiveKind)
	if c.tokenKind.fenced {
		contest(FencedLock, fencedKind, fencedKind)
	}
	if c.Holder.Guarantees().Shared {
		contest(SharedLock, sharedKind, exclusiveKind)
	}
	if c.Holder.Guarantees().Slots {
		c.hold(holder, SlotsLock, slotKind)
		contest(SlotsLock, slotKind, slotKind)
	}
	for _, in := range []instance{holder, rival} {
		c.work(func() { c.keepTrying(in, TurnsLock, c.tokenKind) })
	}
	c.campaign("holder", holder.fenced)
	c.Await("a leader", func() bool { return c.leader() != nil })
	c.campaign("standby", c.open("standby", c.tokenURL()))
	c.Await("the first turn", func() bool { return slices.Contains(c.grantedNames(), TurnsLock) })
}

// stopApplication releases all locks and closes all Lockers. It may be called again.
func (c *Cell) stopApplication() {
	c.cancel()
	c.workers.Wait()
	c.closeLockers()
}

func (c *Cell) closeLockers() {
	c.lockersMu.Lock()
	defer c.lockersMu.Unlock()
	var closing sync.WaitGroup
	asApplication(func() {
		for _, l := range c.lockers {
			closing.Go(func() {
				if err := l.Close(); err != nil && !errors.Is(err, lock.ErrClosed) {
					c.Note("Close: %v", err) // what it left is found at the store
				}
			})
		}
	})
	closing.Wait()
	c.lockers = nil
}

func (c *Cell) work(f func()) { asApplication(func() { c.workers.Go(f) }) }

// Hold makes the holder take one more exclusive lock, which must be kept like the others.
func (c *Cell) Hold(name string) {
	c.Helper()
	c.hold(instance{role: "holder", plain: c.Holder}, name, exclusiveKind)
}

// hold takes a lock and keeps it until the application stops.
func (c *Cell) hold(in instance, name string, k kind) {
	c.Helper()
	h, err := c.acquire(c.Bounded(), lock.Locker.Acquire, in, name, k)
	c.Must(err)
	c.keepHolding(in, h, k)
}

// keepHolding acquires a lock again whenever it is lost, until the application stops.
func (c *Cell) keepHolding(in instance, h *lock.Handle, k kind) {
	name := h.Name()
	c.keep(h)
	c.work(func() {
		for {
			c.awaitLoss(c.running, h)
			c.release(h)
			for h = nil; h == nil; h, _ = c.acquire(c.running, lock.Locker.Acquire, in, name, k) { // acquire reports errors
				if !c.pause(time.Second) {
					return
				}
			}
			c.keep(h)
		}
	})
}

// awaitLoss returns when ctx or the lock ends, and reports a loss.
func (c *Cell) awaitLoss(ctx context.Context, h *lock.Handle) {
	select {
	case <-ctx.Done():
	case <-h.Context().Done():
	}
	if err := h.Err(); err != nil {
		c.observe(observation{outcome: LocksLost, lock: h.Name(), detail: err.Error()})
	}
}

// keepTrying tries a lock about once a second, and holds it for a moment if it gets it.
func (c *Cell) keepTrying(in instance, name string, k kind) {
	for c.pause(time.Second/2 + rand.N(time.Second)) {
		if h, err := c.acquire(c.running, lock.Locker.TryAcquire, in, name, k); err == nil {
			c.pause(time.Second / 2)
			c.release(h)
		}
	}
}

// pause waits for d, and reports whether the application still runs.
func (c *Cell) pause(d time.Duration) bool {
	select {
	case <-time.After(d):
	case <-c.running.Done():
	}
	return c.running.Err() == nil
}

type acquireFunc = func(lock.Locker, context.Context, string, ...lock.Option) (*lock.Handle, error)

// acquire takes a lock, and checks the grant or the class of the error.
func (c *Cell) acquire(ctx context.Context, take acquireFunc, in instance, name string, k kind) (h *lock.Handle, err error) {
	l := in.plain
	if k.fenced {
		l = in.fenced
	}
	floor := c.highestToken(name)
	asApplication(func() { h, err = take(l, ctx, name, k.option) })
	if err == nil {
		c.granted(h, k, floor)
	}
	c.checkError(ctx, in.role, err)
	return h, err
}

// checkError checks the class and the text of an error, if there is one.
func (c *Cell) checkError(ctx context.Context, role string, err error) {
	switch {
	case err == nil:
		return
	case errors.Is(err, lock.ErrRefused):
		c.observe(observation{outcome: Refused, detail: fmt.Sprintf("%s: %v", role, err)})
	case ctx.Err() == nil && !errors.Is(err, lock.ErrHeld) && !errors.Is(err, lock.ErrUnavailable) && !errors.Is(err, context.DeadlineExceeded):
		c.problem("the %s got an error that is neither ErrHeld nor ErrUnavailable: %v", role, err)
	}
	c.checkNoPassword(err.Error())
}

func (c *Cell) release(h *lock.Handle) { c.releaseWithin(context.Background(), h) }

func (c *Cell) releaseWithin(ctx context.Context, h *lock.Handle) {
	asApplication(func() {
		if err := h.Release(ctx); err != nil { // the Locker goes on trying
			c.checkNoPassword(err.Error())
		}
	})
}

// takeNewLocks makes each instance take and release a lock of its own. ErrRefused is not returned,
// since it is an outcome of its own.
func (c *Cell) takeNewLocks(timeout time.Duration) error {
	return c.takeNewLocksWith(c.instances, timeout)
}

func (c *Cell) takeNewLocksWith(instances []instance, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(c.running, timeout)
	defer cancel()
	errs := make([]error, len(instances))
	var taking sync.WaitGroup
	for i, in := range instances {
		taking.Go(func() {
			for _, k := range []kind{exclusiveKind, c.tokenKind} {
				h, err := c.acquire(ctx, lock.Locker.Acquire, in, c.newName(in.role), k)
				if err != nil {
					if !errors.Is(err, lock.ErrRefused) {
						errs[i] = fmt.Errorf("the %s Locker, after %v: %w", in.role, timeout.Round(time.Second), err)
					}
					return
				}
				c.release(h)
			}
		})
	}
	taking.Wait()
	return cmp.Or(errs...)
}
