package conformance

import (
	"context"
	"errors"
	"time"

	"github.com/interlock-go/lock"
)

// detached is a lock that was detached, with the promise that its holder got.
type detached struct {
	name, ticket string
	token        lock.Token
	until        time.Time // nobody else may have it before
	latest       time.Time // it has expired by then, if the server is on time
}

// withToken asks for a token if the store has any.
func (t *tester) withToken(opts ...lock.Option) []lock.Option {
	if t.promise().Fencing != lock.FencingNone {
		return append(opts, lock.WithToken())
	}
	return opts
}

func (c *client) takeDetachable(name string, ttl time.Duration) handle {
	return c.take(name, c.t.withToken(lock.Detachable(), lock.TTL(ttl))...)
}

func (c *client) detach(h handle, d time.Duration) detached {
	ctx, cancel := context.WithTimeout(c.t.ctx, opBound)
	defer cancel()
	c.t.note("Detach")
	token, _ := h.Token()
	began, deadline := time.Now(), h.Deadline()
	ticket, err := h.Detach(ctx, d)
	if errors.Is(err, lock.ErrLost) && time.Now().After(deadline) { // it may have expired on the way
		err = timingError{err}
	}
	if err != nil {
		c.t.fail("Detach for %v: %w", d, markTimeout(err))
	}
	return detached{h.Name(), ticket, token, began.Add(d), time.Now().Add(d)}
}

// takeDetached takes a new lock with a long TTL, and detaches it for longer than any check lasts.
func (c *client) takeDetached() detached {
	return c.detach(c.takeDetachable(c.t.name(), c.t.ttl(20*time.Second)), c.t.ttl(2*time.Minute))
}

func (c *client) tryResume(ticket string, opts ...lock.Option) (handle, error) {
	ctx, cancel := context.WithTimeout(c.t.ctx, opBound)
	defer cancel()
	c.t.note("Resume")
	h, err := lock.Resume(ctx, c.Locker, ticket, opts...)
	return c.either("Resume", h, err)
}

// resume continues a detached lock, and checks its name and token.
func (c *client) resume(d detached, opts ...lock.Option) handle {
	h, err := c.tryResume(d.ticket, opts...)
	switch late := time.Since(d.until); {
	case err != nil && late > 0:
		c.t.must(timingf("Resume returned %v after the lock's time: %w", late, err))
	case err != nil:
		c.t.fail("Resume, %v before the lock's time: %w", -late, markTimeout(err))
	}
	if token, _ := h.Token(); h.Name() != d.name || token != d.token {
		c.t.fail("the resumed lock is %q with token %d, want %q with %d", h.Name(), token, d.name, d.token)
	}
	return h
}

// awaitExpiry waits for a detached lock, and checks when it is granted, and with which token.
func (c *client) awaitExpiry(d detached, what string) {
	t := c.t
	ttl := t.ttl(10 * time.Second) // with a longer one, a waiter's poll interval can use up the rest of expiryLag
	next := c.takeWithin(time.Until(d.latest)+t.expiryLag()+soon, d.name, t.withToken(lock.TTL(ttl))...)
	if early := time.Until(d.until); early > 0 {
		t.fail("another got the lock %v too early, %s: %w", early, what, errTwo)
	}
	if late := time.Since(d.latest); late > t.expiryLag() {
		t.must(timingf("another got the lock %v too late, %s", late, what))
	}
	if token, ok := next.Token(); ok && token <= d.token {
		t.fail("a holder got token %d after a detached one with %d: %w", token, d.token, errFalls)
	}
	_, err := c.tryResume(d.ticket, lock.MaxWait(opBound/2))
	t.wantIs("Resume of a lock that has expired", err, lock.ErrLost)
	c.free(next)
}
