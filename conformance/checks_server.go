package conformance

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/interlock-go/lock"
)

var restart = []string{needRestart}

var serverChecks = []check{
	{
		Name: "paused-server", needs: []string{needPause}, phase: disturbing,
		Rule: "Every call returns soon after its ctx has ended even if the server hangs, and everything works again when the server resumes.",
		run:  pausedServer,
	},
	{
		Name: "short-pause", needs: []string{needPause}, not: onlyClock, phase: disturbing,
		Rule: "No lock is lost if the server hangs for less than half a TTL.",
		run:  shortPause,
	},
	{
		Name: "late-releases", needs: []string{needPause}, phase: disturbing,
		Rule: "A release without an answer is sent again, but never frees the lock that the same client took next.",
		run:  lateReleases,
	},
	{
		Name: "server-wakes", needs: []string{needPause}, phase: disturbing,
		Rule: "If a server resumes after hanging for longer than a TTL, it grants no locks to callers that have given up.",
		run:  serverWakes,
	},
	{
		Name: "server-restart", needs: restart, phase: disturbing,
		Rule: "While the server is down TryAcquire returns ErrUnavailable. When it is back the same clients work again, and locks that were released stay released.",
		run:  serverRestart,
	},
	{
		Name: "locks-survive-restart", needs: restart, not: onlySurvivingRestart, phase: disturbing,
		Rule: "If the store promises it, locks, detached locks and records survive a crash and restart of the server.",
		run:  locksSurviveRestart,
	},
	{
		Name: "tokens-grow-over-restart", needs: restart, not: onlyDurableTokens, phase: disturbing,
		Rule: "If the Fencing level promises it, tokens continue to grow after a crash of the server.",
		run:  tokensGrowOverRestart,
	},
}

func pausedServer(ctx context.Context, t *tester) error {
	s := t.runner.server
	paused := false
	resume := func() {
		if paused {
			paused = false
			t.must(s.Resume())
		}
	}
	a := t.open()
	err := obeysCtx(ctx, t, "the server hangs", a, s.URL, func() { t.must(s.Pause()); paused = true }, resume)
	if err != nil {
		return err
	}
	a.freeOnceUp(a.takeWithin(opBound, t.name()))
	return nil
}

func shortPause(ctx context.Context, t *tester) error {
	ttl := t.ttl(3 * time.Second)
	hung, err := pauseUnderLock(t, ttl)
	if err != nil && hung >= ttl/2 { // Pause and Resume took so long, as with containers, that the rule did not apply
		_, err = pauseUnderLock(t, t.ttl(24*time.Second))
	}
	return err
}

// pauseUnderLock returns an error if a lock is lost, and the longest that the server can have hung.
func pauseUnderLock(t *tester, ttl time.Duration) (hung time.Duration, err error) {
	c := t.open()
	h := c.take(t.name(), lock.TTL(ttl))
	for range t.count(1, 10) {
		start := time.Now()
		t.must(t.runner.server.Pause())
		t.note("the end of a short pause of the server")
		time.Sleep(ttl * 3 / 8) // not t.pause: the server must go on in any case
		t.must(t.runner.server.Resume())
		hung = time.Since(start).Round(time.Millisecond)
		t.pause(ttl / 4)
		if err := h.Err(); err != nil {
			return hung, fmt.Errorf("the lock was lost while the server hung for up to %v with a TTL of %v: %w", hung, ttl, markTimeout(err))
		}
	}
	c.free(h)
	return hung, nil
}

// lateReleases finds stores whose locks belong to a connection, and that check who has
// the lock when a request comes, not when its turn has come.
func lateReleases(ctx context.Context, t *tester) error {
	a, b, ttl := t.open(), t.open(), t.ttl(8*time.Second)
	names := []string{t.name(), t.name(), t.name(), t.name()}
	next := make([]handle, len(names))
	for i, name := range names {
		next[i] = a.take(name, lock.TTL(ttl))
	}
	t.must(t.runner.server.Pause())
	t.note("the end of a pause of the server")
	err := t.all(len(names), func(i int) error {
		return t.within(100*time.Millisecond, func(ctx context.Context) error { _ = next[i].Release(ctx); return nil })
	})
	time.Sleep(time.Second) // not t.pause: the server must go on in any case
	taking := t.start(func() error {
		return t.all(len(names), func(i int) error { next[i] = a.takeWithin(ttl+opBound, names[i], lock.TTL(ttl)); return nil })
	})
	time.Sleep(3100 * time.Millisecond) // by now the engine has sent the releases again, and they are still under way
	t.must(t.runner.server.Resume())
	t.must(err)
	t.must(t.await("the next Acquire of the client that had released", ttl+2*opBound, taking))
	t.pause(200 * time.Millisecond)
	for _, h := range next {
		b.mustBeHeldBy(h, "the client that has the lock released the one before while the server hung")
		a.free(h)
	}
	return nil
}

// serverWakes finds stores that stop cleaning up after a request without an answer when
// its TTL has passed. Only an answer from the server may end the cleanup.
func serverWakes(ctx context.Context, t *tester) error {
	a, b, ttl := t.open(), t.open(), t.ttl(6*time.Second)
	names := []string{t.name(), t.name()}
	for _, name := range names {
		a.mustBeFree(name, opBound, "it was never held") // so that the client has its connections
	}
	t.must(t.runner.server.Pause())
	t.note("the end of a pause of the server")
	err := t.all(len(names), func(i int) error {
		return t.within(300*time.Millisecond, func(ctx context.Context) error {
			take := []func(context.Context, string, ...lock.Option) (*lock.Handle, error){a.TryAcquire, a.Acquire}[i]
			_, err := take(ctx, names[i], lock.TTL(ttl))
			t.wantIsNot("asking a server that hangs", err, lock.ErrHeld)
			return nil
		})
	})
	time.Sleep(ttl + 500*time.Millisecond) // not t.pause: the server must go on in any case
	t.must(t.runner.server.Resume())
	t.must(err)
	return t.all(len(names), func(i int) error {
		b.mustBeFree(names[i], ttl*2/3, "whoever asked for it had left before the server went on")
		return nil
	})
}

// crash kills the server. It is restarted after the check, unless restart was called
// before.
func (t *tester) crash() (restart func()) {
	down := true
	restart = func() {
		if down {
			down = false
			t.must(t.runner.server.Restart())
		}
	}
	t.cleanup(func() error { return caught(func() error { restart(); return nil }) })
	t.must(t.runner.server.Kill())
	return restart
}

func serverRestart(ctx context.Context, t *tester) error {
	a, b := t.open(), t.open()
	name, released, lost := t.name(), t.name(), t.name()
	ttl := t.ttl(2 * time.Second)
	old := a.take(released, lock.TTL(ttl))
	old.Context()
	a.free(old)
	h := a.take(lost, lock.TTL(ttl))
	restart := t.crash()
	_, err := a.try(name)
	t.wantIs("TryAcquire while the server is down", err, lock.ErrUnavailable)
	t.wantIsNot("TryAcquire while the server is down", err, lock.ErrHeld)
	waiting := t.start(func() error {
		return t.all(2, func(i int) error {
			c := []*client{a, b}[i]
			next := c.takeWithin(25*time.Second, name, lock.TTL(t.ttl(20*time.Second)))
			c.freeOnceUp(next)
			return nil
		})
	})
	t.pause(500 * time.Millisecond)
	restart()
	if err := t.await("two clients to get a free lock when the server was back", 15*time.Second, waiting); err != nil {
		return err
	}
	t.wantIs("the cause of a lock that was released before the crash", context.Cause(old.Context()), lock.ErrReleased)
	// This lock may or may not survive the crash, but its holder must know which.
	err = a.onceUp(func() error { return a.extend(h, h.TTL()) })
	t.logf("a lock held over the crash: %v", err)
	if err != nil && !errors.Is(err, lock.ErrLost) {
		return fmt.Errorf("Extend of a lock held over the crash gave %w; want nil or ErrLost", err)
	}
	if (h.Err() == nil) != (err == nil) {
		return fmt.Errorf("Extend of a lock held over the crash gave %w, then Err returns %w", orNone(err), orNone(h.Err()))
	}
	_ = a.release(h)
	b.mustBeFree(lost, ttl+soon, "its holder released it after the crash")
	return nil
}

func locksSurviveRestart(ctx context.Context, t *tester) error {
	a, b, name := t.open(), t.open(), t.name()
	h := a.take(name, lock.TTL(t.ttl(20*time.Second)))
	records, detaches := t.promise().Records && t.has(needUnwrap), t.promise().Detach && t.has(needUnwrap)
	var lease detached
	if detaches {
		lease = a.takeDetached()
	}
	if records {
		a.raise(name, period(1))
	}
	restart := t.crash()
	t.pause(300 * time.Millisecond)
	restart()
	t.until("the server to answer again", 15*time.Second, func() bool {
		_, err := b.try(name)
		if err == nil {
			t.fail("another got the lock after a crash of the server, though the holder still has it (Err: %v)", h.Err())
		}
		return errors.Is(err, lock.ErrHeld)
	})
	if err := a.onceUp(func() error { return a.extend(h, h.TTL()) }); err != nil {
		return fmt.Errorf("Extend after a crash of the server: %w", err)
	}
	a.freeOnceUp(h)
	if records || detaches {
		b = t.open() // a job's next process. A pool may still have broken connections, and Resume makes one attempt
	}
	if records {
		b.wantRecord(name, period(1), "after a crash of the server")
	}
	if detaches {
		b.freeOnceUp(b.resume(lease, lock.MaxWait(opBound)))
	}
	return nil
}

func tokensGrowOverRestart(ctx context.Context, t *tester) error {
	a, name := t.open(), t.name()
	var last lock.Token
	for range t.count(2, 10) {
		for range 5 {
			h := a.takeWithin(20*time.Second, name, lock.WithToken())
			if now := t.token(h); now <= last {
				return fmt.Errorf("a holder got token %d after one with %d: %w", now, last, errFalls)
			} else {
				last = now
			}
			a.freeOnceUp(h)
		}
		t.crash()()
	}
	h := a.takeWithin(20*time.Second, name, lock.WithToken())
	if now := t.token(h); now <= last {
		return fmt.Errorf("after a crash of the server a holder got token %d, one before had %d: %w", now, last, errFalls)
	}
	a.freeOnceUp(h)
	return nil
}
