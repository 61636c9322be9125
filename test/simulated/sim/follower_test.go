package sim

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/leader"
)

const ruleFollower Rule = "a follower outlasts every fault, and afterwards learns of each change in time"

// follow runs leader.Watch on the lock with tickets. Call check once the faults and all callers
// have ended: it lets another Locker take and release that lock.
func (w *world) follow(l lock.Locker) (check func(other lock.Locker)) {
	if w.flaw != "" && !strings.HasPrefix(w.flaw, jobFlaw) {
		return func(lock.Locker) {}
	}
	const none = "nobody"
	ctx, cancel := context.WithCancel(context.Background())
	var known atomic.Pointer[string]
	known.Store(new("nothing"))
	done := make(chan struct{})
	go func() {
		defer close(done)
		for e, err := range leader.Watch(ctx, l, deployName) {
			now := none
			switch {
			case errors.Is(err, lock.ErrUnavailable):
				now = "an outage"
			case err != nil:
				w.violatedAt(deployName, "%s: Watch ends with %v", ruleFollower, err)
			case e != nil:
				now = e.Owner
			}
			w.history.note(deployName, "the follower sees %s", now)
			known.Store(&now)
		}
	}()
	bound := 2 * time.Second
	if l.Guarantees().Backend == "lease" { // its watch may have fallen silent, so only a slow poll is left
		bound = 6 * time.Second
	}
	sees := func(want string) {
		if time.Sleep(bound); *known.Load() != want {
			w.violatedAt(deployName, "%s: it sees %s, want %s", ruleFollower, *known.Load(), want)
		}
	}
	return func(other lock.Locker) {
		defer func() { cancel(); <-done }()
		sees(none)
		h, err := other.Acquire(ctx, deployName, lock.Owner("the last leader"), lock.MaxWait(time.Minute))
		if err != nil {
			w.violatedAt(deployName, "%s is free, and Acquire says %v", deployName, err)
			return
		}
		sees("the last leader")
		_ = h.Release(ctx) // the follower shows whether it worked
		sees(none)
	}
}

// Watch loses reports, and breaks, for as long as there are faults.
func (l wire) Watch(ctx context.Context, name string, changed func()) error {
	ctx, cut := context.WithCancel(ctx)
	defer cut()
	var begun atomic.Bool
	_ = l.w.server.Watch(ctx, name, func() { // it ends only with ctx
		switch {
		case !begun.Swap(true):
			changed()
		case l.w.chance(5):
			cut()
		case !l.w.chance(5) && l.w.flaw != jobFlaw+"a watch reports nothing":
			changed()
		}
	})
	return driver.ErrUnavailable
}
