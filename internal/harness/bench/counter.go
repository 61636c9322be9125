package bench

import (
	"context"
	"errors"
	"fmt"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/engine/settings"
	"github.com/interlock-go/lock/internal/feature/benchtable"
)

// counterLocker measures a Redis or Redlock store with fencing=counter, where every lock gets a
// token. It passes the locks that ask for none to a second Locker without that parameter. So
// evaluate.Compare sees one store, on which only the locks that ask for a token pay for it.
type counterLocker struct {
	lock.Locker

	plain lock.Locker
}

var _ benchtable.TokenSkipper = (*counterLocker)(nil)

// tokenNameSuffix keeps the locks of the two Lockers apart.
const tokenNameSuffix = "/token"

// ofPlainLocker says that err, if it is not nil, comes from the second Locker.
func ofPlainLocker(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("measure without fencing=counter: %w", err)
}

func (l *counterLocker) Acquire(ctx context.Context, name string, opts ...lock.Option) (*lock.Handle, error) {
	var asked settings.Lock
	_ = settings.Apply(&asked, opts...) // either Locker returns the error
	if asked.Fenced || asked.TokenIfAny {
		return l.Locker.Acquire(ctx, name+tokenNameSuffix, opts...)
	}
	h, err := l.plain.Acquire(ctx, name, opts...)
	return h, ofPlainLocker(err)
}

// TryAcquire is how evaluate.Compare probes a store, so it needs an answer from both Lockers.
func (l *counterLocker) TryAcquire(ctx context.Context, name string, opts ...lock.Option) (*lock.Handle, error) {
	h, err := l.Locker.TryAcquire(ctx, name+tokenNameSuffix, opts...)
	if err != nil {
		return nil, err
	}
	_ = h.Release(ctx) // the next probe finds a new outage
	h, err = l.plain.TryAcquire(ctx, name, opts...)
	return h, ofPlainLocker(err)
}

// SkipsTokens implements [benchtable.TokenSkipper].
func (l *counterLocker) SkipsTokens() {}

func (l *counterLocker) Unwrap() lock.Locker { return l.Locker }

// Close closes both Lockers at once, since each takes seconds on a dead store.
func (l *counterLocker) Close() error {
	closed := make(chan error, 1)
	go func() { closed <- l.plain.Close() }()
	return errors.Join(l.Locker.Close(), <-closed)
}
