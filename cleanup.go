package lock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/backoff"
	"github.com/interlock-go/lock/internal/engine/batcher"
)

// freeing removes a claim from the store after a release, a loss or a failed
// acquisition. It retries until nothing is left there, even if nobody waits for it.
type freeing struct {
	h      *Handle
	trust  driver.Instant // the end of trust in the lock
	expiry driver.Instant // a lock that ended late is left at the store until then

	revoked atomic.Bool // Release has revoked the resumed claim: see resume_release.go

	mu    sync.Mutex
	late  bool     // the lock ended by our clocks, so work may still run under it
	now   *attempt // the one under way
	first attempt  // memory for it: usually there is only one
	pause backoff.Exponential
	freed bool  // Release has succeeded; only a late request must be kept out, or MinHold pass
	kept  bool  // the store ends the lock at the end of MinHold by itself
	urged bool  // Close has begun an attempt
	gone  bool  // nothing is at the store
	err   error // once gone: the loss, if the lock was lost before
}

// newFreeing returns the cleanup of h. h.mu is held.
func newFreeing(h *Handle, late bool) *freeing {
	f := &freeing{h: h, trust: h.trust, late: late, pause: backoff.Exponential{Min: 50 * time.Millisecond, Max: 2 * time.Second}}
	if late {
		f.expiry = h.expiry()
	}
	return f
}

// background is the ctx of work that nobody waits for. It has ended already.
var background = func() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return ctx
}()

// attempt is one call that frees. err is set before done is closed.
type attempt struct {
	batcher.Request
	done chan struct{}
	err  error
}

// forsake removes what a failed acquisition may have left at the store. b may be nil.
func (l *locker) forsake(b *bid) {
	switch {
	case b == nil:
	case b.Claim.Sent.IsZero() || b.Claim.State == driver.Held || b.Claim.State == driver.Gone:
		l.scheduler.Remove(&b.h.entry) // nothing is there
	default:
		b.h.data = b.Claim.Data
		b.h.free(false).start(background)
	}
}

// forsaken gets the claims whose callers have left while a Batcher had them.
func (l *locker) forsaken(owner any) {
	b, _ := owner.(*bid)
	l.forsake(b)
}

// start returns the attempt that is under way, or begins one. It may run on the caller's
// goroutine, unless ctx has ended.
func (f *freeing) start(ctx context.Context) (a *attempt, began bool) {
	f.mu.Lock()
	switch {
	case f.gone || f.freed:
		defer f.mu.Unlock()
		a = &attempt{done: make(chan struct{}), err: f.err}
		close(a.done)
		return a, true
	case f.now != nil:
		defer f.mu.Unlock()
		return f.now, false
	}
	a = f.another()
	f.mu.Unlock()
	f.send(ctx, a)
	return a, true
}

// startIfDue is due, unless work may still run under the lock: then it schedules the first
// attempt. A call from the scheduler does not prove that it is time, since it may have been
// under way for a renewal or for MaxHold when the lock was lost.
func (f *freeing) startIfDue(now driver.Instant) {
	f.mu.Lock()
	early := f.first.done == nil && !f.expiry.Reached(now)
	if early {
		f.h.l.scheduler.Set(&f.h.entry, f.expiry, now)
	}
	f.mu.Unlock()
	if !early {
		f.due()
	}
}

// due makes an attempt that nobody waits for, unless one is under way.
func (f *freeing) due() {
	f.mu.Lock()
	if f.gone || f.now != nil {
		f.mu.Unlock()
		return
	}
	a := f.another()
	f.mu.Unlock()
	f.send(background, a)
}

// another returns a new attempt, which counts as under way. f.mu is held.
func (f *freeing) another() *attempt {
	f.now = &f.first
	if f.now.done != nil {
		f.now = new(attempt)
	}
	f.now.done = make(chan struct{})
	return f.now
}

// send makes the attempt a. See start for ctx.
func (f *freeing) send(ctx context.Context, a *attempt) {
	h, l := f.h, f.h.l
	if h.ticket != "" && f.sendResumed(a) {
		return
	}
	a.Claim = h.claim(driver.Free, max(h.TTL(), h.settings.ttl)) // a late copy of a Take has the first TTL
	a.Timeout = patience
	if left := h.keepUntil().Left(driver.Now()); left > 0 {
		a.Claim.MinHoldLeft = max(left, time.Millisecond)
		a.Claim.Keep = min(a.Claim.MinHoldLeft, l.traits.MaxTTL)
	}
	if l.life.Err() != nil && l.traits.Ends != EndsProcess { // the store is closed, and the lock ends soon
		a.Claim.Err = errLeft
		f.landed(&a.Claim)
		return
	}
	if ctx.Err() == nil && f.byItself(ctx, a) {
		return
	}
	a.OnDone = f.landed
	l.batcher.Send(&a.Request)
}

// leave ends the attempt a and the cleanup without a request: the lock stays for its ticket.
func (f *freeing) leave(a *attempt) {
	a.Claim = driver.Claim{Sent: driver.Now(), Answer: driver.Answer{State: driver.Gone}}
	f.landed(&a.Claim)
}

// byItself makes an attempt on the caller's goroutine, if the Batcher allows that.
func (f *freeing) byItself(ctx context.Context, a *attempt) (made bool) {
	back := false
	defer func() {
		if !back { // a user's store or ctx panicked: try again in the background
			f.landed(&driver.Claim{Sent: driver.Now()})
		}
	}()
	made, back = f.h.l.batcher.DoInline(ctx, f.h.l.life, &a.Request), true
	if made {
		f.landed(&a.Claim)
	}
	return made
}

// landed handles the answer to an attempt.
func (f *freeing) landed(c *driver.Claim) {
	h, l := f.h, f.h.l
	f.mu.Lock()
	a := f.now
	f.now = nil
	freed := f.freed
	if c.State == driver.Gone || c.State == driver.Held {
		// If there is an error, the lock was gone before. That is a loss, unless an earlier
		// attempt may have freed it, or its time has run out.
		if c.Err != nil && h.wasHeld() && a == &f.first && !f.revoked.Load() && !f.trust.Reached(driver.Now()) {
			f.err = lostError(h.name, CauseTaken, c.Err)
		}
		a.err = f.err
	}
	var again time.Duration // until the next attempt
	switch {
	case c.State == driver.Gone:
		f.gone = true
	case c.State == driver.Granted && c.Keep > 0:
		left := cmp.Or(c.Left, c.Keep)
		f.freed, f.kept = true, min(left, c.Keep) >= c.MinHoldLeft
		again = h.keepUntil().Left(driver.Now())
		if !f.kept {
			again = left / 3
		}
	case c.State == driver.Held:
		f.freed = true
		h.unused.Store(true) // nothing is there that could keep others out
		again = max(c.Again, f.pause.Next())
	default:
		again = f.pause.Next()
		if !f.freed { // else Release has succeeded already
			a.err = unanswered(c)
		}
	}
	gone := f.gone
	f.mu.Unlock()
	if errors.Is(a.err, ErrLost) {
		h.takenBefore(a.err)
	}
	close(a.done)
	if h.wasHeld() && !freed {
		h.observe(EventRelease, c.Sent, a.err)
	}
	if gone || l.isClosing() && f.alone() {
		f.finish(gone)
		return
	}
	if l.isClosing() && l.traits.Ends == EndsProcess {
		time.AfterFunc(again, f.due) // even if Close gives up: nothing else ends the lock while the process lives
		return
	}
	now := driver.Now()
	l.scheduler.Set(&h.entry, now.Add(again), now)
}

// finish ends the cleanup. The resume lock is freed if the claim is gone, and left to expire if
// Close leaves the claim too.
func (f *freeing) finish(gone bool) {
	switch r := f.h.resumeLock.Load(); {
	case r == nil:
	case gone:
		r.letGo(background)
	default:
		r.free(true).closeDown()
	}
	f.h.l.scheduler.Remove(&f.h.entry)
}

// alone reports whether a closing Locker may leave the lock to the store's clock: only a
// late request or MinHold is left of it, work may still run under it, or it was never
// held.
func (f *freeing) alone() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.h.l.clocked && f.needed() == 0 && (!f.h.wasHeld() || f.freed || f.late)
}

// needed returns how much longer this process must keep the lock because of MinHold.
// f.mu is held.
func (f *freeing) needed() time.Duration {
	if l := f.h.l; !f.freed || f.kept && l.clocked && !l.traits.Tied {
		return 0
	}
	return max(f.h.keepUntil().Left(driver.Now()), 0)
}

// closeDown makes a last attempt for Close, or leaves the lock to the store's clock.
func (f *freeing) closeDown() {
	clock := f.h.l.clocked
	f.mu.Lock()
	if f.needed() > 0 {
		f.mu.Unlock()
		return
	}
	if f.h.keepUntil().Reached(driver.Now()) {
		f.kept = false // it is time to free it
	}
	busy, left := f.now != nil || f.urged, clock && (f.late || f.kept)
	f.urged = true
	f.mu.Unlock()
	switch {
	case busy:
	case left:
		f.finish(false)
	default:
		f.due()
	}
}

// wait waits until the attempt or ctx ends, but not longer than tryMost. If ctx has ended
// already, it waits for 100 ms.
func (a *attempt) wait(ctx, life context.Context) error {
	select {
	case <-a.done: // an answer counts even if ctx or the Locker has ended since
		return a.outcome(ctx)
	default:
	}
	most, ended := tryMost, ctx.Done()
	if ctx.Err() != nil {
		most, ended = 100*time.Millisecond, nil
	}
	enough := time.NewTimer(most)
	defer enough.Stop()
	select {
	case <-a.done:
		return a.outcome(ctx)
	case <-life.Done():
		return errLeft
	case <-ended:
	case <-enough.C:
		if ctx.Err() == nil {
			return fmt.Errorf("%w: retrying in the background", errNoAnswer)
		}
	}
	return unconfirmed(ctx)
}

func (a *attempt) outcome(ctx context.Context) error {
	switch {
	case a.err == nil || errors.Is(a.err, ErrLost) || errors.Is(a.err, errLeft):
		return a.err
	case ctx.Err() != nil && errors.Is(a.err, errNoAnswer):
		return unconfirmed(ctx)
	}
	return fmt.Errorf("%w: retrying in the background", a.err)
}

// errLeft is for a release that Close has ended.
var errLeft = fmt.Errorf("%w: %w: release not confirmed; the lock will expire", ErrClosed, ErrUnavailable)

func unconfirmed(ctx context.Context) error {
	return fmt.Errorf("%w: %w: not confirmed yet, retrying in the background", ended(ctx), ErrUnavailable)
}

// closeTimeout bounds Close, except for MinHold. The store's own Close gets at least a
// tenth of it.
const closeTimeout = 5 * time.Second

func (l *locker) isClosing() bool {
	return l.open.Err() != nil
}

func (l *locker) Close() error {
	empty := l.scheduler.Shut()
	if empty == nil {
		return fmt.Errorf("close %s: %w", l.traits.Backend, ErrClosed)
	}
	began := time.Now()
	l.shut()
	left := l.drain(empty, began.Add(closeTimeout*9/10))
	l.scheduler.Close()
	for _, h := range l.scheduler.Owners() { // an Acquire may have got its lock since drain looked last
		h.closeDown()
	}
	done := make(chan error, 1)
	go func() {
		err := l.store.Close()
		l.end() // ends the calls that are still under way
		done <- err
	}()
	timeout := time.NewTimer(max(closeTimeout-time.Since(began), closeTimeout/10))
	defer timeout.Stop()
	var err error
	select {
	case err = <-done:
		if err != nil {
			err = plain(err)
		}
	case <-timeout.C:
		l.end()
		err = fmt.Errorf("%w: the client did not close within %v", ErrUnavailable, closeTimeout)
	}
	if err == nil && left > 0 {
		err = fmt.Errorf("%w: %d locks were not freed within %v: they will expire", ErrUnavailable, left, closeTimeout)
	}
	if err != nil {
		return fmt.Errorf("close %s: %w", l.traits.Backend, err)
	}
	return nil
}

// needed returns how much longer this process must keep some lock because of MinHold.
func (l *locker) needed() (most time.Duration) {
	for _, h := range l.scheduler.Owners() {
		h.mu.Lock()
		f := h.freeing
		h.mu.Unlock()
		if f != nil {
			f.mu.Lock()
			most = max(most, f.needed())
			f.mu.Unlock()
		}
	}
	return most
}

// drain ends all locks, waits until nothing of them is at the store, and returns how many
// were not freed by the deadline. It waits longer if the end of this process would cut a
// MinHold short.
func (l *locker) drain(empty <-chan struct{}, deadline time.Time) int {
	poll := backoff.Exponential{Min: time.Millisecond, Max: 20 * time.Millisecond}
	for {
		hs := l.scheduler.Owners()
		if len(hs) == 0 {
			break
		}
		if !time.Now().Before(deadline) {
			needed := l.needed()
			if needed == 0 {
				return len(hs)
			}
			l.tell(slog.LevelInfo, "Close is waiting for MinHold to elapse", "for", needed)
			deadline = time.Now().Add(needed + closeTimeout/10)
		}
		began := time.Now()
		for _, h := range hs {
			h.closeDown()
		}
		pause := max(poll.NextLimit(), 4*time.Since(began)) // with many locks, leave the processor to their releases
		select {
		case <-empty:
		case <-time.After(min(pause, time.Until(deadline))):
		}
	}
	select {
	case <-l.events.told():
	case <-time.After(time.Until(deadline)):
	}
	return 0
}

// closeDown ends the Context and starts the release. If a function of Do runs under the
// lock, Do releases it when the function has returned.
func (h *Handle) closeDown() {
	h.stop(ErrClosed) // first, so that no function of Do begins now
	h.mu.Lock()
	f, over, busy := h.freeing, h.wasHeld() && h.ended != nil, h.running > 0 || h.resumeLockOf != nil
	h.mu.Unlock()
	switch {
	case f != nil:
		f.closeDown()
	case over && !busy:
		h.free(false).start(background)
	}
}
