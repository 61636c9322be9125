//go:build linux

package operations

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/once"
)

const (
	// RecordedJob succeeds once before the operation, and PeriodicJob every second.
	RecordedJob = "recorded"
	PeriodicJob = "periodic"
	// DetachedLock is detached before the operation, and resumed after it.
	DetachedLock = "detached"
)

func init() { features = append(features, startRecord, startPeriods, startDetached) }

// startRecord records a success, which must be there after the operation.
func startRecord(c *Cell, before lock.Locker) check {
	if !before.Guarantees().Records {
		return check{}
	}
	scheduled, runs := time.Now().Truncate(time.Hour), 0
	job := func(context.Context, once.Run) error { runs++; return nil }
	asApplication(func() { c.expect(once.Do(c.Bounded(), before, RecordedJob, scheduled, job)) })
	return check{recovered: func(after lock.Locker) {
		var last time.Time
		c.expect(c.whenAvailable(func(ctx context.Context) (err error) {
			last, err = once.Last(ctx, after, RecordedJob)
			return err
		}))
		c.expect(once.Do(c.Bounded(), after, RecordedJob, scheduled, job))
		if !last.Equal(scheduled) || runs != 1 {
			c.problem("the record of %v is %v after the operation, and the job ran %d times", scheduled.UTC(), last, runs)
		}
	}}
}

// periods has the periods for which a call of once.TryDo has returned nil.
type periods struct {
	mu     sync.Mutex
	latest time.Time
	ran    map[time.Time]bool // those that such a call ran
}

func (p *periods) latestSuccess() time.Time {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.latest
}

// succeed adds a period, and reports whether it has run successfully twice.
func (p *periods) succeed(scheduled time.Time, ran bool) (twice bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if scheduled.After(p.latest) {
		p.latest = scheduled
	}
	twice, p.ran[scheduled] = ran && p.ran[scheduled], ran || p.ran[scheduled]
	return twice
}

// startPeriods has the holder and the rival schedule one job.
func startPeriods(c *Cell, before lock.Locker) check {
	if !before.Guarantees().Records || c.action.Unwatched {
		return check{}
	}
	p := &periods{ran: make(map[time.Time]bool)}
	schedule := func(role string, l lock.Locker, isRunning func() bool) {
		c.work(func() {
			for c.pause(time.Second/2 + rand.N(time.Second)) {
				if isRunning() {
					c.tryPeriod(p, role, l)
				}
			}
		})
	}
	always := func() bool { return true }
	schedule("holder", c.Holder, always)
	schedule("rival", c.Rival, always)
	var since time.Time
	return check{
		recovered: func(after lock.Locker) {
			since = time.Now()
			// An old password is refused only when a Locker next connects, which may be much later.
			schedule("restarted", after, func() bool { return len(c.observations(Refused)) > 0 })
		},
		last: func() {
			// An acquisition without an answer may have left the lock to expire.
			if limit := lock.DefaultTTL + recoveryTimeout; !eventually(limit, func() bool { return p.latestSuccess().After(since) }) {
				c.problem("no period succeeded within %v after the operation", limit)
			}
		},
	}
}

func (c *Cell) tryPeriod(p *periods, role string, l lock.Locker) {
	scheduled, done, ran := time.Now().Truncate(time.Second), p.latestSuccess(), false
	err := once.TryDo(c.running, l, PeriodicJob, scheduled, func(ctx context.Context, _ once.Run) error {
		h, _ := lock.FromContext(ctx)
		c.granted(h, exclusiveKind, 0)
		ran = true
		return nil
	})
	twice := err == nil && p.succeed(scheduled, ran)
	if twice || ran && !scheduled.After(done) {
		c.observe(observation{outcome: PeriodsRepeat, detail: fmt.Sprintf("the %s ran %s after it had succeeded", role, scheduled.Format(time.TimeOnly))})
	}
	if errors.Is(err, lock.ErrRefused) || !errors.Is(err, once.ErrNotRecorded) && !errors.Is(err, lock.ErrLost) {
		c.checkError(c.running, role, err)
	}
}

// startDetached detaches a lock for as long as the cell can last, if the store allows that.
func startDetached(c *Cell, before lock.Locker) check {
	if !before.Guarantees().Detach {
		return check{}
	}
	var (
		ticket  string
		token   lock.Token
		d       = min(cellTimeout, before.Guarantees().MaxTTL)
		expiry  = time.Now().Add(d - d/100) // at the earliest
		resumed atomic.Bool
	)
	asApplication(func() {
		h, err := before.Acquire(c.Bounded(), DetachedLock, lock.Detachable(), c.tokenKind.option)
		if c.expect(err) {
			token, _ = h.Token()
			ticket, err = h.Detach(c.Bounded(), d)
			c.expect(err)
		}
	})
	try := func(role string, l lock.Locker) {
		h, err := c.acquire(c.running, lock.Locker.TryAcquire, instance{role: role, plain: l}, DetachedLock, exclusiveKind)
		if err != nil {
			return
		}
		if time.Now().Before(expiry) && !resumed.Load() {
			c.problem("the %s got the detached lock", role)
		}
		c.release(h)
	}
	if !c.action.Unwatched {
		c.work(func() {
			for c.pause(time.Second/2+rand.N(time.Second)) && !resumed.Load() {
				try("rival", c.Rival)
			}
		})
	}
	return check{recovered: func(after lock.Locker) {
		try("new Locker", after)
		var h *lock.Handle
		err := c.whenAvailable(func(ctx context.Context) (err error) {
			h, err = lock.Resume(ctx, after, ticket, lock.MaxWait(recoveryTimeout)) // a repeated call may wait for the one before
			return err
		})
		resumed.Store(true)
		switch {
		case errors.Is(err, lock.ErrLost) && time.Now().After(expiry):
			c.Note("the operation has outlasted the detached lock's %v", d)
			return
		case err != nil:
			c.problem("the detached lock was not resumed: %v", err)
			return
		}
		c.granted(h, exclusiveKind, 0) // so it must be gone from the store in the end
		if now, _ := h.Token(); now != token {
			c.problem("the detached lock's token %d is %d after Resume", token, now)
		}
		c.release(h)
	}}
}

// expect fails the cell, from any goroutine, unless err is nil. It reports whether it is.
func (c *Cell) expect(err error) bool {
	c.Helper()
	if err != nil {
		c.problem("%v", err)
	}
	return err == nil
}

// whenAvailable repeats a call that makes one attempt, for as long as a Locker may take to recover.
func (c *Cell) whenAvailable(call func(context.Context) error) (err error) {
	eventually(recoveryTimeout, func() bool {
		err = call(c.Bounded())
		return !errors.Is(err, lock.ErrUnavailable)
	})
	return err
}
