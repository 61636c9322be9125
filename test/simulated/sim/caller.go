package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
)

// call is one acquisition, from the call of Acquire to the end of what it may
// leave at the servers.
type call struct {
	label   string // its Owner, by which the servers' entries are known
	name    string
	c       *client
	wait    bool
	ttl     time.Duration // the longest that was asked for, and the shortest
	least   time.Duration
	minHold time.Duration
	maxHold time.Duration // 0: none
	renews  bool
	others  int // how many may hold it too
	began   time.Time
	ends    time.Time // when its ctx does; zero: never

	// Under World.mu.
	phase  phase
	h      *lock.Handle
	got    time.Time // when it was granted
	left   time.Time // when it was over
	stays  time.Time // until when the servers may rightly have its entry
	exempt bool      // a fault that no promise covers has hit it
}

type phase uint8

const (
	asking phase = iota
	holding
	over
)

// employ starts callers, which take locks again and again.
func (c *client) employ(callers int) {
	if c == nil {
		return
	}
	if c.w.o.Jobs {
		who := c.name + ".job"
		c.w.callers.Go(func() { c.w.jobs.call(c.alive, c.locker, who, c.w.random(who, 0)) })
	}
	for i := range callers {
		who := fmt.Sprintf("%s.%d", c.name, i+1)
		r := c.w.random(who, 0)
		// What each prefers, so that worlds differ.
		u := &user{c: c, who: who, r: r, tries: r.IntN(60), quick: r.IntN(100), odd: r.IntN(40)}
		c.w.callers.Go(func() {
			sleep(c.alive, u.time(c.w.pace))
			for n := 1; c.alive.Err() == nil && c.isOpen(); n++ {
				u.lock(n)
				c.awake()
				sleep(c.alive, u.time(c.w.pace))
			}
		})
	}
}

// user is one caller.
type user struct {
	c     *client
	who   string
	r     *rand.Rand
	tries int // percent of its calls do not wait
	quick int // percent of its times are short
	odd   int // percent of its locks have something that is rare
}

func (u *user) chance(percent int) bool { return u.r.IntN(100) < percent }

// time is a random time around d, often much shorter.
func (u *user) time(d time.Duration) time.Duration {
	if u.chance(u.quick) {
		d /= 50
	}
	return time.Duration(u.r.Int64N(int64(2 * d)))
}

func (u *user) ttl() time.Duration {
	return []time.Duration{time.Second, 3 * time.Second, 10 * time.Second, maxTTL}[u.r.IntN(4)]
}

// lock is one acquisition with all that follows.
func (u *user) lock(n int) {
	w := u.c.w
	a := &call{c: u.c, began: time.Now(), name: w.names[u.r.IntN(len(w.names))], wait: !u.chance(u.tries), ttl: u.ttl()}
	a.label, a.least = fmt.Sprintf("%s#%d@%s", u.who, n, a.name), a.ttl
	opts := u.options(a)
	ctx, cancel := u.patience(a)
	defer cancel()
	w.begins(a)
	take := u.c.locker.TryAcquire
	if a.wait {
		take = u.c.locker.Acquire
	}
	h, err := take(ctx, a.name, opts...)
	left, _ := u.c.ends()
	if a.ends.IsZero() {
		left = time.Time{}
	}
	w.back(a, "Acquire", a.began, a.ends, left)
	if err != nil {
		w.refused(a, err)
		return
	}
	w.granted(a, h)
	u.hold(a, h)
}

// options chooses how the lock is to end.
func (u *user) options(a *call) []lock.Option {
	opts := []lock.Option{lock.TTL(a.ttl), lock.Owner(a.label)}
	if u.chance(u.odd / 2) {
		a.minHold = u.time(2*time.Second).Truncate(time.Millisecond) + time.Millisecond
		opts = append(opts, lock.MinHold(a.minHold))
	}
	if u.c.w.shares {
		switch u.r.IntN(4) {
		case 0:
			a.others, opts = driver.Any, append(opts, lock.Shared())
		case 1:
			a.others = 1 + u.r.IntN(2)
			if u.c.w.redlock { // numbered slots promise nothing to a caller that names fewer than others do
				a.others = 1
			}
			opts = append(opts, lock.Slots(a.others+1))
		}
	}
	a.renews = !u.chance(u.odd / 2)
	if !a.renews {
		opts = append(opts, lock.NoRenew())
	}
	if u.chance(u.odd / 2) {
		a.maxHold = a.minHold + u.time(5*time.Second) + time.Millisecond
		opts = append(opts, lock.MaxHold(a.maxHold))
	}
	return opts
}

// patience chooses how long the caller waits, and how it leaves.
func (u *user) patience(a *call) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(u.c.alive)
	switch {
	case u.chance(10): // for ever, or until the Locker is closed
		return context.WithoutCancel(ctx), cancel
	case u.chance(30):
		patience := u.time(2 * time.Second)
		a.ends = time.Now().Add(patience)
		leaves := time.AfterFunc(patience, cancel)
		return ctx, func() { leaves.Stop(); cancel() }
	}
	patience := u.time(20*time.Second) + 10*time.Millisecond
	a.ends = time.Now().Add(patience)
	cancel()
	return context.WithDeadline(u.c.alive, a.ends)
}

// hold works under the lock for a while, and ends it in one way or another.
func (u *user) hold(a *call, h *lock.Handle) {
	w := u.c.w
	if u.chance(u.odd) && a.renews {
		sleep(u.c.alive, u.time(time.Second))
		u.c.awake()
		ttl := u.ttl()
		w.extends(a, ttl)
		began, patience := time.Now(), 500*time.Millisecond
		ctx, cancel := context.WithTimeout(u.c.alive, patience)
		err := h.Extend(ctx, ttl)
		cancel()
		left, _ := u.c.ends()
		w.back(a, "Extend", began, began.Add(patience), left)
		w.history.note(a.name, "%s extends to %v: %v", a.label, ttl, err)
	}
	work, cancel := context.WithTimeout(u.c.alive, u.time(2*w.pace))
	select {
	case <-work.Done():
	case <-h.Context().Done():
	}
	cancel()
	u.c.awake()
	if (!a.renews || a.maxHold > 0) && u.chance(20) && u.c.alive.Err() == nil { // it ends by itself
		w.history.note(a.name, "%s forgets its lock", a.label)
		<-h.Context().Done()
		w.ended(a, context.Cause(h.Context()))
		return
	}
	u.release(a, h)
}

func (u *user) release(a *call, h *lock.Handle) {
	w := u.c.w
	patience := time.Duration(0) // a ctx that has ended is allowed
	if !u.chance(20) {
		patience = u.time(5 * time.Second)
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(u.c.alive), patience)
	defer cancel()
	began := time.Now()
	before := h.Err()
	w.history.note(a.name, "%s releases", a.label)
	err := h.Release(ctx)
	w.back(a, "Release", began, began.Add(patience))
	w.history.note(a.name, "%s has released: %v", a.label, err)
	if before == nil && errors.Is(err, lock.ErrLost) {
		before = err
	}
	w.ended(a, before)
	if u.chance(20) {
		again := h.Release(ctx)
		if err == nil && again != nil {
			w.fail(RuleTrue, a.name, "%s: Release said nil, and then %v", a.label, again)
		}
	}
}

func sleep(ctx context.Context, d time.Duration) {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
	case <-ctx.Done():
	}
}
