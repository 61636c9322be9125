package torture

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/leader"
)

// caller is a goroutine of a client that takes locks.
type caller struct {
	*client
	locker  lock.Locker
	number  int
	answers <-chan answer
	rand    *rand.Rand
}

func (c *caller) work(ctx context.Context) {
	for ctx.Err() == nil {
		time.Sleep(c.below(20 * time.Millisecond))
		if c.Only == Leaders {
			c.campaign(ctx)
		} else {
			c.once(ctx)
		}
	}
}

func (c *caller) below(d time.Duration) time.Duration { return time.Duration(c.rand.Int64N(int64(d))) }

// oneOf reports true once in n times.
func (c *caller) oneOf(n int) bool { return c.rand.IntN(n) == 0 }

// choose returns which lock to take, and how.
func (c *caller) choose() (name string, others int, opts []lock.Option) {
	g := c.locker.Guarantees()
	n := c.rand.IntN(10)
	switch {
	case c.Only == Slots, n < 2 && g.Slots:
		return "slots", slots - 1, []lock.Option{lock.Slots(slots)}
	case n < 4 && g.Shared && !c.oneOf(4):
		return "shared", driver.Any, []lock.Option{lock.Shared()}
	case n < 4 && g.Shared:
		name = "shared"
	default:
		name = [...]string{"a", "b", "c"}[c.rand.IntN(3)]
	}
	if g.Fencing != lock.FencingNone {
		opts = append(opts, lock.WithToken())
	}
	return name, 0, opts
}

// once takes a lock, works under it and lets it go.
func (c *caller) once(ctx context.Context) {
	name, others, opts := c.choose()
	id := c.last.Add(1)
	overstay := c.oneOf(100) // hold the lock for longer than its TTL, without renewal
	if overstay {
		opts = append(opts, lock.NoRenew())
	}
	take := c.locker.Acquire
	switch {
	case c.oneOf(20):
		take = c.locker.TryAcquire
	case c.oneOf(10):
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, c.below(c.TTL/4))
		defer cancel()
	}
	c.say(event{Kind: "want", Caller: c.number, ID: id, Name: name, Others: others, At: now()})
	var h *lock.Handle
	var err error
	c.watch("Acquire of "+name, ctx.Done(), func() { h, err = take(ctx, c.Prefix+name, opts...) })
	if err != nil {
		c.say(event{Kind: "quit", ID: id, At: now(), Err: err.Error()})
		return
	}
	c.hold(h, id, c.howLong(overstay, others > 0), others == 0)
}

func (c *caller) howLong(overstay, together bool) time.Duration {
	switch {
	case overstay:
		return c.TTL * 5 / 4
	case c.oneOf(50): // long enough to need a renewal
		return c.below(c.TTL * 3 / 2)
	case together && c.oneOf(2), c.oneOf(6): // long enough to notice if the late cleanup of another request frees it
		return c.below(c.TTL / 5)
	}
	return c.below(10 * time.Millisecond)
}

// campaign leads once, for a short term.
func (c *caller) campaign(ctx context.Context) {
	ctx, resign := context.WithCancel(ctx)
	defer resign()
	id, led := c.last.Add(1), false
	c.say(event{Kind: "want", Caller: c.number, ID: id, Name: "leader", At: now()})
	err := leader.Run(ctx, c.locker, c.Prefix+"leader", func(ctx context.Context, _ leader.Term) error {
		defer resign()
		led = true
		h, _ := lock.FromContext(ctx)
		c.trust(h, id, c.below(50*time.Millisecond), true)
		return nil
	}, leader.StopWithin(stopWithin))
	kind := "quit"
	if led {
		kind = "freed"
	}
	c.say(event{Kind: kind, ID: id, At: now(), Err: text(err)})
}

// hold keeps the lock for a while, and releases it.
func (c *caller) hold(h *lock.Handle, id int64, long time.Duration, writes bool) {
	c.trust(h, id, long, writes)
	c.release(h, id)
}

// trust reports again and again that the caller trusts the lock. It reads the time before
// it calls Err: if the process is stopped between the two, the report does not cover that
// time.
func (c *caller) trust(h *lock.Handle, id int64, long time.Duration, writes bool) {
	token, _ := h.Token()
	extends := c.oneOf(20)
	kind, said, end := "got", time.Duration(0), now()+long
	for {
		t := now()
		if h.Err() != nil {
			break
		}
		if t-said >= 10*time.Millisecond || t >= end {
			c.say(event{Kind: kind, ID: id, At: t, Token: int64(token), Slot: h.Slot()})
			kind, said = "trust", t
		}
		switch {
		case writes:
			writes = false
			which := [...]string{"guarded", "unguarded"}
			first := c.rand.IntN(2)
			c.add(h, which[first])
			c.add(h, which[1-first])
		case extends:
			extends = false
			c.extend(h)
		case t >= end:
			return
		default:
			time.Sleep(time.Millisecond)
		}
	}
	c.say(event{Kind: "lost", ID: id, At: now(), Err: text(h.Err())})
	c.watch("the Context of a lost lock", closed, func() { <-h.Context().Done() })
}

var closed = func() chan struct{} { c := make(chan struct{}); close(c); return c }()

func (c *caller) extend(h *lock.Handle) {
	ctx, cancel := context.WithTimeout(context.Background(), c.TTL/2)
	defer cancel()
	c.watch("Extend", ctx.Done(), func() { _ = h.Extend(ctx, c.TTL) }) // trust finds a loss by Err
}

// release releases the lock, sometimes with a ctx that has ended, as in a deferred call.
func (c *caller) release(h *lock.Handle, id int64) {
	ctx, cancel := context.WithTimeout(context.Background(), c.TTL)
	defer cancel()
	if c.oneOf(10) {
		cancel()
	}
	var err error
	c.watch("Release", ctx.Done(), func() { err = h.Release(ctx) })
	kind := "freed"
	if errors.Is(err, lock.ErrLost) {
		kind = "lost"
	}
	c.say(event{Kind: kind, ID: id, At: now(), Err: text(err)})
}

// add reads a number and writes one more. If no token guards the number, it checks the lock
// just before the write: without tokens a caller cannot do more.
func (c *caller) add(h *lock.Handle, which string) {
	token, fenced := h.Token()
	if which == "guarded" && !fenced {
		return
	}
	name := which + " " + h.Name()[len(c.Prefix):]
	began := now()
	read := c.ask(event{Kind: "read", Name: name, Token: int64(token)})
	if read.Refused || which == "unguarded" && h.Err() != nil {
		return
	}
	wrote := c.ask(event{Kind: "write", Name: name, Token: int64(token), Value: read.Value + 1})
	if which == "guarded" && !wrote.Refused {
		c.say(event{Kind: "added", Name: name, Token: int64(token), Value: read.Value, At: began, Until: now()})
	}
}

func (c *caller) ask(e event) answer {
	e.Caller = c.number
	c.say(e)
	return <-c.answers
}

func text(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}
