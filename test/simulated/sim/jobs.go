package sim

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/interlock-go/lock"
	tickets "github.com/interlock-go/lock/internal/engine/ticket"
)

// The rules of tickets.
const (
	RuleDetached Rule = "a detached lock lasts for its time, unless it is released or broken"
	RuleTicket   Rule = "a ticket stays the same, with its token, and is stale after its release"
)

const (
	deployName = "deploy"
	maxDetach  = 15 * time.Second
)

// jobs are the callers of package once, Detach and Resume in any kind of world, and what the
// rules need to know of them.
type jobs struct {
	history *history
	fail    func(rule Rule, name, format string, args ...any)

	mu      sync.Mutex
	periods [len(schedules)]periodLog
	running []*jobRun
	holders []jobHolder
	tickets []*ticket
	token   lock.Token // the last of deployName
	broken  []string   // the IDs of the claims for which Break was called
}

type jobHolder struct {
	who string
	h   *lock.Handle
}

// ticket is what was promised of a detached lock.
type ticket struct {
	text      string
	token     lock.Token
	until     time.Time
	releasing bool // a Handle that was trusted has begun a Release
	released  bool // and the store has confirmed it
}

// jobCaller is one goroutine of a Locker.
type jobCaller struct {
	*jobs
	locker lock.Locker
	who    string
	r      *rand.Rand
	skew   time.Duration // of its host's clock
}

// call makes calls until alive ends. Those that the store does not have are left out.
func (j *jobs) call(alive context.Context, l lock.Locker, who string, r *rand.Rand) {
	c := &jobCaller{jobs: j, locker: l, who: who, r: r}
	c.skew = c.upTo(2*periodLength) - periodLength
	var calls []func(context.Context)
	if l.Guarantees().Records {
		calls = append(calls, c.runPeriod, c.runPeriod, c.readRecord)
	}
	if l.Guarantees().Detach {
		calls = append(calls, c.acquire, c.acquire, c.resume, c.resume, c.resume, c.breakAtTimes)
	}
	for len(calls) > 0 && alive.Err() == nil {
		ctx, cancel := context.WithTimeout(alive, c.upTo(5*time.Second))
		calls[r.IntN(len(calls))](ctx)
		cancel()
		sleep(alive, c.upTo(300*time.Millisecond))
	}
}

func (c *jobCaller) upTo(d time.Duration) time.Duration { return time.Duration(c.r.Int64N(int64(d))) }

func (c *jobCaller) options() []lock.Option {
	opts := []lock.Option{lock.Owner(c.who), lock.TTL(time.Duration(1+c.r.IntN(4)) * time.Second)}
	if c.locker.Guarantees().Fencing != lock.FencingNone {
		opts = append(opts, lock.WithToken())
	}
	return opts
}

func (c *jobCaller) acquire(ctx context.Context) {
	c.history.note(deployName, "%s acquires %s", c.who, deployName)
	h, err := c.locker.Acquire(ctx, deployName, append(c.options(), lock.Detachable())...)
	if err != nil {
		c.history.note(deployName, "%s has nothing: %v", c.who, err)
		return
	}
	token, _ := h.Token()
	if c.holds(h) {
		c.mu.Lock()
		for _, t := range c.tickets {
			if left := time.Until(t.until); left > 0 && !c.mayEnd(t) {
				c.fail(RuleDetached, deployName, "%s has the lock, and the detached one with token %d has %v left", c.who, t.token, left)
			}
		}
		if token != 0 && token <= c.token {
			c.fail(RuleToken, deployName, "%s has the token %d after %d", c.who, token, c.token)
		}
		c.token = token
		c.mu.Unlock()
	}
	c.work(h, &ticket{token: token})
}

func (c *jobCaller) resume(ctx context.Context) {
	c.mu.Lock()
	if len(c.tickets) == 0 {
		c.mu.Unlock()
		return
	}
	t := c.tickets[max(len(c.tickets)-1-c.r.IntN(5)/4, 0)] // at times the one before the last
	before := *t
	c.mu.Unlock()
	opts := c.options()
	switch c.r.IntN(6) {
	case 0, 1, 2:
		opts = append(opts, lock.MaxWait(time.Minute))
	case 3:
		opts = append(opts, lock.NoRenew())
	}
	c.history.note(deployName, "%s resumes token %d", c.who, t.token)
	h, err := lock.Resume(ctx, c.locker, before.text, opts...)
	if err != nil {
		c.history.note(deployName, "%s has nothing: %v", c.who, err)
		c.mu.Lock()
		defer c.mu.Unlock()
		if left := time.Until(before.until); errors.Is(err, lock.ErrLost) && left > 0 && !c.mayEnd(t) {
			c.fail(RuleDetached, deployName, "%s was told %q, and the lock has %v left", c.who, err, left)
		}
		return
	}
	if token, _ := h.Token(); token != t.token || before.released {
		c.fail(RuleTicket, deployName, "%s has resumed the ticket of token %d with token %d; released before: %v", c.who, t.token, token, before.released)
	}
	c.holds(h)
	c.work(h, t)
}

func (c *jobCaller) breakAtTimes(ctx context.Context) {
	all, _ := lock.Inspect(ctx, c.locker, deployName)
	if len(all) == 0 || all[0].Token == 0 || c.r.IntN(4) > 0 { // a waiter has no token
		return
	}
	c.mu.Lock()
	c.broken = append(c.broken, all[0].ID)
	c.mu.Unlock()
	c.history.note(deployName, "%s breaks token %d", c.who, all[0].Token)
	err := lock.Break(ctx, c.locker, all[0])
	c.history.note(deployName, "%s has broken it: %v", c.who, err)
}

// mayEnd reports whether the ticket's lock may end before its time. A Break names a claim, which gets a
// new token if its first grant expires before Acquire returns. j.mu is held.
func (j *jobs) mayEnd(t *ticket) bool {
	parsed, err := tickets.Parse(t.text)
	return t.releasing || err == nil && slices.Contains(j.broken, parsed.ID)
}

// holds checks a new Handle against all others, and reports whether it is still trusted.
func (c *jobCaller) holds(h *lock.Handle) bool {
	token, _ := h.Token()
	c.history.note(deployName, "%s HAS THE LOCK %s, token %d", c.who, deployName, token)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.holders = slices.DeleteFunc(append(c.holders, jobHolder{c.who, h}), func(o jobHolder) bool { return o.h.Err() != nil })
	if len(c.holders) > 1 {
		c.fail(RuleOne, deployName, "%s and %s hold %s", c.holders[0].who, c.holders[1].who, deployName)
	}
	return h.Err() == nil
}

// work keeps the lock for a while, and then releases or detaches it.
func (c *jobCaller) work(h *lock.Handle, t *ticket) {
	time.Sleep(c.upTo(1500 * time.Millisecond))
	ctx, cancel := context.WithTimeout(context.Background(), c.upTo(4*time.Second))
	defer cancel()
	if c.r.IntN(4) == 0 {
		go h.Confirm(context.Background()) // it only races with what follows
	}
	if c.r.IntN(5) < 2 {
		c.release(ctx, h, t)
		return
	}
	d, began := (time.Second + c.upTo(maxDetach-time.Second)).Truncate(time.Second), time.Now()
	c.history.note(deployName, "%s detaches for %v", c.who, d)
	text, err := h.Detach(ctx, d)
	c.history.note(deployName, "%s has detached: %v", c.who, err)
	if c.r.IntN(2) == 0 {
		_ = h.Release(ctx) // as a deferred call would: it must not free the lock
	}
	if err != nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	switch t.text {
	case "":
		c.tickets = append(c.tickets, t)
	case text:
	default:
		c.fail(RuleTicket, deployName, "%s got the ticket %s for %s", c.who, text, t.text)
	}
	t.text, t.until = text, later(t.until, began.Add(d))
}

func (c *jobCaller) release(ctx context.Context, h *lock.Handle, t *ticket) {
	trusted := h.Err() == nil
	c.history.note(deployName, "%s releases %s", c.who, deployName)
	c.mu.Lock()
	t.releasing = t.releasing || trusted
	c.mu.Unlock()
	err := h.Release(ctx)
	c.history.note(deployName, "%s has released: %v", c.who, err)
	c.mu.Lock()
	defer c.mu.Unlock()
	t.released = t.released || trusted && err == nil
}
