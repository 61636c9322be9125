package conformance

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/interlock-go/lock"
)

// handle has the methods of lock.Handle. The suite's own tests implement it to break
// rules of the engine.
type handle interface { //nolint:interfacebloat // as many as lock.Handle has
	Name() string
	Token() (lock.Token, bool)
	Slot() int
	TTL() time.Duration
	Context() context.Context
	Join(ctx context.Context) (context.Context, context.CancelFunc)
	Err() error
	Deadline() time.Time
	Extend(ctx context.Context, ttl time.Duration) error
	Release(ctx context.Context) error
	Detach(ctx context.Context, d time.Duration) (ticket string, err error)
}

var _ handle = (*lock.Handle)(nil)

// seam lets the suite's own tests replace parts of the engine with broken ones.
type seam struct {
	locker      func(lock.Locker) lock.Locker
	handle      func(*lock.Handle) handle
	do, tryDo   func(context.Context, lock.Locker, string, func(context.Context, *lock.Handle) error, ...lock.Option) error
	fromContext func(context.Context) (*lock.Handle, bool)
}

func (s *seam) fill() {
	if s.locker == nil {
		s.locker = func(l lock.Locker) lock.Locker { return l }
	}
	if s.handle == nil {
		s.handle = func(h *lock.Handle) handle { return h }
	}
	if s.do == nil {
		s.do = lock.Do
	}
	if s.tryDo == nil {
		s.tryDo = lock.TryDo
	}
	if s.fromContext == nil {
		s.fromContext = lock.FromContext
	}
}

// client is a Locker with the tools for checks.
type client struct {
	lock.Locker
	t *tester
}

// opBound is how long an operation may take on a busy machine if it need not wait for a
// lock.
const opBound = 10 * time.Second

// soon is the time within which, on a busy machine, a free lock must reach a waiter, and
// a holder must learn of a loss.
const soon = 2 * time.Second

// acquire calls Acquire, and fails the check unless that returns either a handle or an
// error.
func (c *client) acquire(ctx context.Context, name string, opts ...lock.Option) (handle, error) {
	c.t.note("Acquire")
	h, err := c.Acquire(ctx, name, opts...)
	return c.either("Acquire", h, err)
}

func (c *client) either(op string, h *lock.Handle, err error) (handle, error) {
	switch {
	case err != nil && h != nil:
		c.t.fail("%s returned both a handle and the error: %w", op, err)
	case err == nil && h == nil:
		c.t.fail("%s returned neither a handle nor an error", op)
	case err != nil:
		return nil, err
	}
	return c.t.runner.subject.seam.handle(h), nil
}

// try calls TryAcquire.
func (c *client) try(name string, opts ...lock.Option) (handle, error) {
	ctx, cancel := context.WithTimeout(c.t.ctx, opBound)
	defer cancel()
	c.t.note("TryAcquire")
	h, err := c.TryAcquire(ctx, name, opts...)
	return c.either("TryAcquire", h, err)
}

// take acquires a lock, and fails the check if it is not free in time.
func (c *client) take(name string, opts ...lock.Option) handle {
	return c.takeWithin(opBound, name, opts...)
}

func (c *client) takeWithin(bound time.Duration, name string, opts ...lock.Option) handle {
	ctx, cancel := context.WithTimeout(c.t.ctx, bound)
	defer cancel()
	h, err := c.acquire(ctx, name, opts...)
	switch {
	case err != nil && c.t.ctx.Err() != nil: // perhaps not the lock's fault: earlier steps may have been slow
		c.t.fail("the check timed out in Acquire: %w", markTimeout(err))
	case err != nil:
		c.t.fail("acquiring within %v: %w", bound, markTimeout(err))
	}
	return h
}

// free releases a lock that is held.
func (c *client) free(h handle) {
	ctx, cancel := context.WithTimeout(c.t.ctx, opBound)
	defer cancel()
	c.t.note("Release")
	if err := h.Release(ctx); err != nil {
		c.t.fail("releasing a held lock: %w", markTimeout(err))
	}
}

// freeOnceUp is free after a fault of the server, which may first answer that it is not
// ready.
func (c *client) freeOnceUp(h handle) {
	if err := c.onceUp(func() error { return c.release(h) }); err != nil {
		c.t.fail("releasing a held lock when the server was back: %w", markTimeout(err))
	}
}

// onceUp calls do until the server is ready again, and returns its last error.
func (c *client) onceUp(do func() error) (err error) {
	for end := time.Now().Add(opBound); time.Now().Before(end); c.t.pause(20 * time.Millisecond) {
		if err = do(); !errors.Is(err, lock.ErrUnavailable) {
			break
		}
	}
	return err
}

// release calls Release with a time limit.
func (c *client) release(h handle) error {
	ctx, cancel := context.WithTimeout(c.t.ctx, opBound)
	defer cancel()
	c.t.note("Release")
	return h.Release(ctx)
}

// extend calls Extend with a time limit.
func (c *client) extend(h handle, ttl time.Duration) error {
	ctx, cancel := context.WithTimeout(c.t.ctx, opBound)
	defer cancel()
	c.t.note("Extend")
	return h.Extend(ctx, ttl)
}

// mustBeHeld fails the check unless TryAcquire returns ErrHeld.
func (c *client) mustBeHeld(name, why string) {
	h, err := c.try(name)
	if err == nil {
		_ = c.release(h)
		c.t.fail("TryAcquire got the lock, although %s", why)
	}
	if !errors.Is(err, lock.ErrHeld) {
		c.t.fail("TryAcquire: %w; want ErrHeld, since %s", markTimeout(err), why)
	}
	if errors.Is(err, lock.ErrUnavailable) {
		c.t.fail("TryAcquire: %w is ErrHeld and ErrUnavailable at once", err)
	}
}

// answersWithin returns how long this client may need for an answer about a held lock,
// which is long on a busy machine. After the call the client's connections are open.
func (c *client) answersWithin(name string) time.Duration {
	began := time.Now()
	c.mustBeHeld(name, "another client holds it")
	return max(200*time.Millisecond, 5*time.Since(began))
}

// untilAnswered returns the error of wait, which waits for a held lock and gives up after d. If the
// store had not answered by then, the error says nothing about the lock, so it waits again for longer.
func (c *client) untilAnswered(name string, wait func(d time.Duration) error) error {
	for d := c.answersWithin(name); ; d *= 3 {
		err := wait(d)
		if d > soon || !errors.Is(err, lock.ErrUnavailable) || errors.Is(err, lock.ErrHeld) {
			return err
		}
		c.t.logf("the store did not answer within %v", d)
	}
}

// mustBeHeldBy is mustBeHeld for a holder that renews its lock. If the machine stood
// still the lock may have expired, but then the handle must report that.
func (c *client) mustBeHeldBy(h handle, why string) {
	other, err := c.try(h.Name())
	lost := h.Err()
	switch {
	case err == nil && lost == nil:
		c.t.fail("TryAcquire got the lock, although %s: %w", why, errTwo)
	case err == nil:
		_ = c.release(other)
		c.t.fail("TryAcquire got the lock, although %s, whose Err is: %w", why, markTimeout(lost))
	case !errors.Is(err, lock.ErrHeld):
		c.t.fail("TryAcquire: %w; want ErrHeld, since %s", markTimeout(err), why)
	case lost != nil:
		c.t.fail("the lock was lost, although %s: %w", why, markTimeout(lost))
	}
}

// mustBeFree takes the lock and frees it again.
func (c *client) mustBeFree(name string, within time.Duration, why string) {
	ctx, cancel := context.WithTimeout(c.t.ctx, within)
	defer cancel()
	h, err := c.acquire(ctx, name)
	if err != nil {
		c.t.fail("the lock could not be acquired within %v, although %s: %w", within, why, markTimeout(err))
	}
	c.free(h)
}

// lossOf waits until the handle's Context has ended, and returns its cause.
func (t *tester) lossOf(h handle, bound time.Duration, what string) error {
	t.note("%s", what)
	timer := time.NewTimer(bound)
	defer timer.Stop()
	select {
	case <-h.Context().Done():
		return context.Cause(h.Context())
	case <-timer.C:
		t.must(timingf("waited %v for %s: Context has not ended, Err returns %v", bound, what, h.Err()))
		return nil
	}
}

// wantLost fails the check unless cause is a correct LostError for the lock, with one of
// causes.
func (t *tester) wantLost(cause error, name string, causes ...lock.LossCause) {
	var lost *lock.LostError
	if !errors.Is(cause, lock.ErrLost) || !errors.As(cause, &lost) {
		t.fail("the cause of the loss is %v, want a *LostError", cause)
	}
	if errors.Is(cause, lock.ErrReleased) {
		t.fail("%w is ErrLost and ErrReleased at once", cause)
	}
	if lost.Name != name {
		t.fail("the LostError names %q, want %q", lost.Name, name)
	}
	if slices.Contains(causes, lost.Cause) {
		return
	}
	if len(causes) > 0 {
		t.fail("the cause of the loss is %v (%w), want one of %v", lost.Cause, markTimeout(cause), causes)
	}
}

// wantIs fails the check unless err is each of the targets.
func (t *tester) wantIs(what string, err error, targets ...error) {
	if err == nil {
		t.fail("%s gave no error, want %v", what, targets)
	}
	for _, target := range targets {
		if !errors.Is(err, target) {
			t.fail("%s gave %w; want %v", what, markTimeout(err), fmt.Sprint(targets))
		}
	}
}

// wantIsNot fails the check if err is one of the targets.
func (t *tester) wantIsNot(what string, err error, targets ...error) {
	for _, target := range targets {
		if errors.Is(err, target) {
			t.fail("%s gave %w, which must not be %v", what, err, fmt.Sprint(target))
		}
	}
}
