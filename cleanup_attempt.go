package lock

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/engine/batcher"
)

// attempt is one call that frees. err is set before done is closed.
type attempt struct {
	batcher.Request
	done chan struct{}
	err  error
}

// newAttempt returns an attempt that counts as in flight. r.mu is held.
func (r *releaser) newAttempt() *attempt {
	r.inFlight = &r.first
	if r.first.done != nil {
		r.inFlight = new(attempt)
	}
	r.inFlight.done = make(chan struct{})
	return r.inFlight
}

// send makes the attempt a, which ends with handleResult. See start for ctx.
func (r *releaser) send(ctx context.Context, a *attempt) {
	h, l := r.h, r.h.l
	if h.ticket != "" && r.sendResumed(a) {
		return
	}
	a.Claim = h.claim(driver.Free, max(h.TTL(), h.settings.ttl)) // a late copy of a Take has the first TTL
	a.Timeout = patience
	if left := h.keepUntil().Left(driver.Now()); left > 0 {
		a.Claim.MinHoldLeft = max(left, time.Millisecond)
		a.Claim.Keep = min(a.Claim.MinHoldLeft, l.traits.MaxTTL)
	}
	if l.life.Err() != nil && l.traits.Ends != EndsProcess { // the store is closed, and the lock ends soon
		a.Claim.Err = errReleaseAborted
		r.handleResult(&a.Claim)
		return
	}
	if ctx.Err() == nil && r.sendInline(ctx, a) {
		return
	}
	a.OnDone = r.handleResult
	l.batcher.Send(&a.Request)
}

// sendInline makes an attempt on the caller's goroutine, if the Batcher allows that.
func (r *releaser) sendInline(ctx context.Context, a *attempt) (sent bool) {
	returned := false
	defer func() {
		if !returned { // a user's store or ctx panicked: try again in the background
			r.handleResult(&driver.Claim{Sent: driver.Now()})
		}
	}()
	sent, returned = r.h.l.batcher.DoInline(ctx, r.h.l.life, &a.Request), true
	if sent {
		r.handleResult(&a.Claim)
	}
	return sent
}

// keepForTicket ends the attempt a and the cleanup without a request.
func (r *releaser) keepForTicket(a *attempt) {
	a.Claim = driver.Claim{Sent: driver.Now(), Answer: driver.Answer{State: driver.Gone}}
	r.handleResult(&a.Claim)
}

// wait waits until the attempt or ctx ends, but not longer than tryMost. If ctx has ended
// already, it waits for 100 ms.
func (a *attempt) wait(ctx, life context.Context) error {
	select {
	case <-a.done: // an answer counts even if ctx or the Locker has ended since
		return a.outcome(ctx)
	default:
	}
	timeout, ended := tryMost, ctx.Done()
	if ctx.Err() != nil {
		timeout, ended = 100*time.Millisecond, nil
	}
	timer := time.NewTimer(timeout)
	defer timer.Stop()
	select {
	case <-a.done:
		return a.outcome(ctx)
	case <-life.Done():
		return errReleaseAborted
	case <-ended:
	case <-timer.C:
		if ctx.Err() == nil {
			return retryingError{errNoAnswer}
		}
	}
	return unconfirmed(ctx)
}

func (a *attempt) outcome(ctx context.Context) error {
	switch {
	case a.err == nil || errors.Is(a.err, ErrLost) || errors.Is(a.err, errReleaseAborted):
		return a.err
	case ctx.Err() != nil && errors.Is(a.err, errNoAnswer):
		return unconfirmed(ctx)
	}
	return retryingError{a.err}
}

// errReleaseAborted is for a release that Close has ended.
var errReleaseAborted = fmt.Errorf("%w: %w: release not confirmed; the lock will expire", ErrClosed, ErrUnavailable)

func unconfirmed(ctx context.Context) error {
	return fmt.Errorf("%w: %w: not confirmed yet, retrying in the background", ended(ctx), ErrUnavailable)
}

// retryingError is the failure of a release that the Locker will repeat.
type retryingError struct{ cause error }

func (e retryingError) Error() string { return fmt.Sprintf("%v: retrying in the background", e.cause) }

func (e retryingError) Unwrap() error { return e.cause }
