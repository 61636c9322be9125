package lock

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"sync"
	"sync/atomic"
	"time"
)

// lazyLocker is a Locker whose store did not answer at start. It grants nothing itself. Until
// lazy_open.go has opened the ordinary Locker, calls wait or return the latest attempt's error.
// Afterwards they go to that Locker, which handles any later outage.
type lazyLocker struct {
	// front has no store, and accepts whatever some store could. Until the store is open, it
	// checks the input, and tells the Observer and the Logger.
	front    *locker
	state    atomic.Pointer[lazyState]
	attempts sync.WaitGroup

	mu      sync.Mutex // orders changes of state, and Close
	started bool       // openOrRetry has returned, so failures go to the log
}

// lazyState is the outcome of an attempt to open the store. Either opened, which is final, or err is set.
type lazyState struct {
	opened   *locker
	err      error
	replaced chan struct{}
}

func newLazyLocker(backend string, opts []SetupOption) (*lazyLocker, error) {
	front := new(locker)
	front.traits.Guarantees = Guarantees{
		Backend: backend, Fencing: FencingConsensus, Ends: EndsClock, MaxTTL: math.MaxInt64,
		Shared: true, Slots: true, Detach: true,
	}
	if err := front.configure(opts); err != nil {
		return nil, err
	}
	front.open, front.shut = context.WithCancel(context.Background())
	l := &lazyLocker{front: front}
	l.state.Store(&lazyState{err: errNoAnswer, replaced: make(chan struct{})})
	return l, nil
}

// notOpen returns why the store of l is not open yet, or nil. After nil, the Guarantees of l are final.
func notOpen(l Locker) error {
	lazy, ok := unwrap(l).(*lazyLocker)
	if !ok {
		return nil
	}
	_, err := lazy.current()
	return err
}

// current returns the ordinary Locker, or why there is none.
func (l *lazyLocker) current() (*locker, error) {
	return l.await(context.Background(), false)
}

// await is current for a call with a ctx. With wait, it waits while the store is unavailable.
func (l *lazyLocker) await(ctx context.Context, wait bool) (*locker, error) {
	for {
		s := l.state.Load()
		switch {
		case s.opened != nil:
			return s.opened, nil
		case l.front.isOver(ctx):
			return nil, l.front.over(ctx, s.err)
		case !wait || !isOutage(s.err):
			return nil, s.err
		}
		select {
		case <-s.replaced:
		case <-ctx.Done():
		case <-l.front.open.Done():
		}
	}
}

func (l *lazyLocker) Acquire(ctx context.Context, name string, opts ...Option) (*Handle, error) {
	if o := l.state.Load().opened; o != nil {
		return o.Acquire(ctx, name, opts...)
	}
	return l.enter(ctx, "acquire", name, opts, func(o *locker) takeFunc { return o.await })
}

func (l *lazyLocker) TryAcquire(ctx context.Context, name string, opts ...Option) (*Handle, error) {
	if o := l.state.Load().opened; o != nil {
		return o.TryAcquire(ctx, name, opts...)
	}
	return l.enter(ctx, "try", name, opts, func(o *locker) takeFunc { return o.try })
}

// enter is locker.enter for a call that begins before the store is open. The waits for the
// store and for the lock count as one, for MaxWait and for the Observer.
func (l *lazyLocker) enter(ctx context.Context, op, name string, opts []Option, takeOn func(*locker) takeFunc) (*Handle, error) {
	s, err := l.front.settings(ctx, name, opts)
	if err != nil {
		return nil, l.front.wrap(op, name, err)
	}
	wait := op == "acquire" || op == "resume" && s.maxWait > 0
	if wait && s.maxWait > 0 {
		var cancel context.CancelFunc
		ctx, cancel = limitWait(ctx, s.maxWait)
		defer cancel()
	}
	var renamed *locker
	h, err := l.front.enter(ctx, op, name, opts, func(ctx context.Context, name string, _ *settings) (*Handle, error) {
		o, err := l.await(ctx, wait)
		if err != nil {
			return nil, err
		}
		if o.traits.Backend != l.front.traits.Backend {
			renamed = o
			return nil, errNoAnswer
		}
		s, err := o.settings(ctx, name, opts)
		if err != nil {
			return nil, err
		}
		return takeOn(o)(ctx, name, s)
	})
	if renamed != nil { // gauges count waiters and holders by Backend, so each name needs its own events
		return renamed.enter(ctx, op, name, opts, takeOn(renamed))
	}
	return h, err
}

func (l *lazyLocker) Guarantees() Guarantees {
	if o := l.state.Load().opened; o != nil {
		return o.Guarantees()
	}
	return Guarantees{Backend: l.front.traits.Backend}
}

func (l *lazyLocker) Close() (err error) {
	l.mu.Lock()
	closed := l.front.isClosing()
	l.front.shut()
	l.mu.Unlock()
	if closed {
		return fmt.Errorf("close %s: %w", l.front.traits.Backend, ErrClosed)
	}
	timeout := time.After(closeTimeout)
	if o := l.state.Load().opened; o != nil {
		err = o.Close()
	}
	l.attempts.Wait()
	select {
	case <-l.front.events.told():
	case <-timeout:
	}
	return err
}

// settle records the outcome of an attempt. It returns false if that came too late.
func (l *lazyLocker) settle(opened *locker, err error) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	before := l.state.Load()
	if before.opened != nil || l.front.isClosing() {
		return false
	}
	l.state.Store(&lazyState{opened: opened, err: err, replaced: make(chan struct{})})
	close(before.replaced)
	// Texts are not compared, since they may have a new port in each attempt.
	if l.started && (before.err == errNoAnswer || !errors.Is(classOf(err), classOf(before.err))) { //nolint:errorlint // it is bare only before the first outcome
		l.log(err)
	}
	return true
}

func (l *lazyLocker) log(err error) {
	switch {
	case err == nil:
		l.front.tell(slog.LevelInfo, "store available again")
	case isOutage(err):
		l.front.tell(slog.LevelWarn, "store unavailable, retrying", "err", err)
	default:
		l.front.tell(slog.LevelError, "store cannot be used, retrying", "err", err)
	}
}

// classOf returns the package's error that err matches, or nil. In joined errors, one that
// will not pass counts before an outage.
func classOf(err error) error {
	for _, class := range [...]error{ErrInvalid, ErrRefused, ErrUnsupported, ErrNoToken, ErrClosed, ErrUnavailable} {
		if errors.Is(err, class) {
			return class
		}
	}
	return nil
}

func isOutage(err error) bool { return errors.Is(classOf(err), ErrUnavailable) }
