package lock

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/interlock-go/lock/internal/base/backoff"
	"github.com/interlock-go/lock/internal/base/strictopen"
)

const (
	// A start waits for the first attempt for half of its ctx's time, within these bounds. The
	// other half is for whatever else the service opens with that ctx.
	minStartWait = 50 * time.Millisecond
	maxStartWait = 3 * time.Second

	// A slow store needs a long timeout, but a dead connection must not delay recovery for so
	// long. So once an attempt has lasted shortOpenTimeout, short ones run beside it, one at a time.
	longOpenTimeout  = 2 * time.Minute
	shortOpenTimeout = 5 * time.Second

	maxOpenPause = time.Second
	// refusedOpenPause is added after an error that somebody has to fix: servers log each refused login.
	refusedOpenPause = 4 * time.Second
)

// openFunc makes one attempt to open and check a store, and returns a Locker of New. It must
// return when ctx ends. Two calls may overlap.
type openFunc = func(ctx context.Context) (Locker, error)

// openOrRetry returns the result of open, unless the store is unavailable or slow. Then it returns
// a Locker that repeats open in the background, until that succeeds or the Locker is closed.
//
// backend is the Guarantees.Backend to expect, and opts are those that open applies.
func openOrRetry(ctx context.Context, backend string, opts []SetupOption, open openFunc) (Locker, error) {
	switch {
	case ctx == nil:
		return nil, fmt.Errorf("open: %w: nil context", ErrInvalid)
	case ctx.Err() != nil:
		return nil, fmt.Errorf("open %s: %w", backend, plain(ctx.Err()))
	}
	l, err := newLazyLocker(backend, opts)
	if err != nil {
		return nil, err
	}
	first := l.state.Load().replaced
	l.attempts.Go(func() { l.retry(strictopen.With(context.WithoutCancel(ctx)), open) })
	if err := awaitFirstAttempt(ctx, first); err != nil {
		return nil, errors.Join(fmt.Errorf("open %s: %w", backend, plain(err)), l.Close())
	}
	switch s := l.start(); {
	case s.opened != nil:
		return s.opened, nil
	case !isOutage(s.err):
		_ = l.Close() // it holds nothing
		return nil, s.err
	}
	return l, nil
}

// awaitFirstAttempt returns an error only if ctx is canceled.
func awaitFirstAttempt(ctx context.Context, done <-chan struct{}) error {
	wait := maxStartWait
	if deadline, ok := ctx.Deadline(); ok {
		wait = min(max(time.Until(deadline)/2, minStartWait), wait)
	}
	timeout, ended := time.After(wait), ctx.Done()
	for {
		select {
		case <-done:
			return nil
		case <-timeout:
			return nil
		case <-ended:
			if errors.Is(ctx.Err(), context.Canceled) {
				return ctx.Err()
			}
			ended = nil // a mistake in the URL is found within minStartWait
		}
	}
}

// start returns the state that decides the result of openOrRetry.
func (l *lazyLocker) start() *lazyState {
	l.mu.Lock()
	defer l.mu.Unlock()
	s := l.state.Load()
	if isOutage(s.err) {
		l.started = true
		l.log(s.err)
	}
	return s
}

// retry makes attempts until one succeeds or l is closed.
func (l *lazyLocker) retry(ctx context.Context, open openFunc) {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	defer context.AfterFunc(l.front.open, stop)()
	attempt := func(timeout time.Duration) {
		if l.attempt(ctx, timeout, open) {
			stop()
		}
	}
	outage := backoff.Exponential{Min: 50 * time.Millisecond, Max: maxOpenPause}
	nextPause := func() time.Duration {
		if isOutage(l.state.Load().err) {
			return outage.Next()
		}
		return outage.Next() + refusedOpenPause
	}
	for {
		long, done := context.WithCancel(ctx)
		l.attempts.Go(func() {
			defer done()
			attempt(longOpenTimeout)
		})
		for pause := shortOpenTimeout; backoff.Sleep(long, pause); pause = nextPause() {
			attempt(shortOpenTimeout)
		}
		if !backoff.Sleep(ctx, nextPause()) {
			return
		}
	}
}

// attempt calls open once, and reports whether it succeeded.
func (l *lazyLocker) attempt(ctx context.Context, timeout time.Duration, open openFunc) bool {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	opened, err := open(ctx)
	if err != nil && ctx.Err() != nil && timeout == shortOpenTimeout {
		return false // the long attempt finds the cause
	}
	if err != nil {
		err = plain(err)
		if isCtxError(err) {
			err = &attemptError{text: err.Error(), class: classOf(err)}
		}
		l.settle(nil, err)
		return false
	}
	if !l.settle(opened.(*locker), nil) {
		_ = opened.Close() // no caller has seen it
	}
	return true
}

// attemptError hides an attempt's timeout from errors.Is: callers would take it for the end of their own ctx.
type attemptError struct {
	text  string
	class error
}

func (e *attemptError) Error() string { return e.text }
func (e *attemptError) Unwrap() error { return e.class }

// joinWhenOpen returns the result of join, which reads the Guarantees of both Lockers. If a store
// is not open yet, it returns a Locker that calls join later.
func joinWhenOpen(tokens, other Locker, opts []SetupOption, join func() (Locker, error)) (Locker, error) {
	pending := func() error { return permanentFirst([2]error{notOpen(tokens), notOpen(other)}) }
	a, b := unwrap(tokens), unwrap(other)
	if pending() == nil || a == nil || b == nil || a == b { // join refuses the last three
		return join()
	}
	backend := tokens.Guarantees().Backend + "+" + other.Guarantees().Backend
	return openOrRetry(context.Background(), backend, opts, func(context.Context) (Locker, error) {
		if err := pending(); err != nil {
			return nil, err
		}
		return join()
	})
}
