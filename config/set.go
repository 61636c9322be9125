package config

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/feature/needs"
)

// Set has the opened Lockers of a [Config]. Its methods may be called from many goroutines at once.
//
// Call Locker and Fenced at start-up, so that a service whose code and configuration disagree does
// not start. If no entry has the exact name, they look for it in lower case, which is how viper reads it.
type Set struct {
	entries map[string]*setEntry
	lockers []*sharedLocker
	closed  atomic.Bool
}

// setEntry is one entry of a Set.
type setEntry struct {
	*sharedLocker
	fenced *lock.FencedLocker // nil if its purpose is efficiency
}

// sharedLocker is the Locker of all entries that have the same URLs.
type sharedLocker struct {
	names  []string // of the entries
	locker lock.Locker
}

// each calls f for all Lockers at the same time, and joins the errors.
func (s *Set) each(f func(i int, l *sharedLocker) error) error {
	errs := make([]error, len(s.lockers))
	var wg sync.WaitGroup
	for i, l := range s.lockers {
		wg.Go(func() { errs[i] = f(i, l) })
	}
	wg.Wait()
	return errors.Join(errs...)
}

// Locker returns the Locker of an entry for efficiency. It returns ErrInvalid if there is
// no such entry, or if it is for correctness.
//
// Entries can share a Locker, so close the Set, not the Locker.
func (s *Set) Locker(name string) (lock.Locker, error) {
	e, err := s.entry(name)
	switch {
	case err != nil:
		return nil, err
	case e.fenced != nil:
		return nil, needs.Error(fmt.Errorf("%w: configured for correctness: use Set.Fenced", lock.ErrInvalid), name)
	}
	return e.locker, nil
}

// Fenced returns the FencedLocker of an entry for correctness. It returns ErrInvalid if
// there is no such entry, or if it is for efficiency. Its Unwrap returns the Locker for
// [lock.Check] and the packages leader and once.
func (s *Set) Fenced(name string) (*lock.FencedLocker, error) {
	e, err := s.entry(name)
	switch {
	case err != nil:
		return nil, err
	case e.fenced == nil:
		return nil, needs.Error(fmt.Errorf("%w: configured for efficiency: use Set.Locker", lock.ErrInvalid), name)
	}
	return e.fenced, nil
}

func (s *Set) entry(name string) (*setEntry, error) {
	if s == nil || s.entries == nil {
		return nil, needs.Error(fmt.Errorf("%w: uninitialized Set: use Config.Open", lock.ErrInvalid), name)
	}
	if s.closed.Load() {
		return nil, needs.Error(lock.ErrClosed, name)
	}
	e := cmp.Or(s.entries[name], s.entries[strings.ToLower(name)]) // viper turns names into lower case
	if e == nil {
		return nil, needs.Error(fmt.Errorf("%w: not configured (have %s)", lock.ErrInvalid, needs.Quoted(slices.Sorted(maps.Keys(s.entries)))), name)
	}
	return e, nil
}

// Check calls [lock.Check] for all Lockers at the same time, for a readiness probe. Its error names each
// entry whose store cannot grant a lock now, even one with start_if_down. If the service can work
// without some entries, call lock.Check for the others instead.
func (s *Set) Check(ctx context.Context) error {
	if s == nil || s.entries == nil {
		return fmt.Errorf("check set: %w: uninitialized Set: use Config.Open", lock.ErrInvalid)
	}
	return s.each(func(_ int, l *sharedLocker) error {
		return needs.NameOnce(lock.Check(ctx, l.locker), l.names...)
	})
}

// Close closes all Lockers at the same time, so it takes no longer than one of them, and
// joins their errors. A second call returns ErrClosed.
func (s *Set) Close() error {
	if s == nil {
		return fmt.Errorf("close set: %w: nil Set", lock.ErrInvalid)
	}
	if s.closed.Swap(true) {
		return fmt.Errorf("close set: %w", lock.ErrClosed)
	}
	return s.each(func(_ int, l *sharedLocker) error {
		if l.locker == nil { // it could not be opened
			return nil
		}
		if err := l.locker.Close(); err != nil && !errors.Is(err, lock.ErrClosed) { // a user may have closed it, against the advice
			return needs.Error(err, l.names...)
		}
		return nil
	})
}
