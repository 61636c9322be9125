// Package locktest tests how your code behaves when a lock is lost, or the store is slow or
// unavailable. It needs no server: [New] returns a Locker on an in-memory store whose
// faults the test controls.
//
//	locks := locktest.New(t)
//	err := lock.Do(t.Context(), locks, "job", func(ctx context.Context, _ *lock.Handle) error {
//		locks.Lose("job")
//		return job(ctx) // your code, which must stop now
//	})
//	if !errors.Is(err, lock.ErrLost) {
//		t.Errorf("got %v, want ErrLost", err)
//	}
//
// Handles, Contexts and errors are the same as on any other store. The package also works
// under testing/synctest, where a TTL of an hour passes at once.
//
// The in-memory store has features that yours may lack, such as serving waiters in order.
// The [guide] shows how to run a test on real stores too.
//
// [guide]: https://github.com/interlock-go/lock/blob/main/docs/testing.md
package locktest

import (
	"context"
	"iter"
	"sync"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/memory"
)

// T is the part of [testing.TB] that this package uses.
type T interface {
	Helper()
	Errorf(format string, args ...any)
	Fatalf(format string, args ...any)
	Cleanup(f func())
}

// Locker is a [lock.Locker] that a test controls. Its methods may be called concurrently.
type Locker struct {
	lock.Locker
	t     T
	store *store
}

// New returns a Locker with a store of its own. It is closed when the test ends.
func New(t T, opts ...lock.SetupOption) *Locker {
	t.Helper()
	s := &store{Store: memory.NewStore()}
	l, err := lock.New(s, opts...)
	if err != nil {
		t.Fatalf("locktest: %v", err)
	}
	t.Cleanup(func() {
		s.set(func() { s.away, s.delay = false, 0 })
		_ = l.Close() // the test may have closed it
	})
	return &Locker{l, t, s}
}

// Unwrap returns the Locker underneath.
func (l *Locker) Unwrap() lock.Locker { return l.Locker }

// Another returns a second Locker on the same store, like that of another process. Away,
// Delay and NextToken affect both.
func (l *Locker) Another(opts ...lock.SetupOption) lock.Locker {
	l.t.Helper()
	other, err := lock.New(l.store, opts...)
	if err != nil {
		l.t.Fatalf("locktest: %v", err)
	}
	l.t.Cleanup(func() {
		l.Away(false) // this runs before the cleanup of New
		l.Delay(0)
		_ = other.Close()
	})
	return other
}

// Lose takes the lock name away from its holder, as if an administrator had deleted its
// entry. The holder's Context ends with an ErrLost whose cause is CauseTaken. The test
// fails if nobody has the lock.
func (l *Locker) Lose(name string) {
	l.t.Helper()
	if !l.store.Break(name) {
		l.t.Errorf("locktest: Lose(%q): the lock is not held", name)
	}
}

// Away makes the store unavailable, until Away(false). Meanwhile Acquire waits, TryAcquire
// and Inspect return ErrUnavailable, and a holder loses its lock when the TTL has passed.
func (l *Locker) Away(away bool) { l.store.set(func() { l.store.away = away }) }

// Delay makes each later request take the time d.
func (l *Locker) Delay(d time.Duration) { l.store.set(func() { l.store.delay = d }) }

// NextToken sets the fencing token of the next lock that is granted; later ones go on from
// there. A token that is not greater than the last one simulates a store that has lost its
// data: see [lock.FencingVolatile].
func (l *Locker) NextToken(n lock.Token) { l.store.set(func() { l.store.next = int64(n) }) }

// store is an in-memory store with the faults that the test sets.
type store struct {
	*memory.Store

	mu    sync.Mutex
	away  bool
	delay time.Duration
	next  int64            // the token of the next grant; 0 if the test has not set it
	add   int64            // to the tokens of later grants
	added map[string]int64 // to earlier ones, by the claim's ID
}

func (s *store) set(change func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change()
}

// Traits implements [driver.Store].
func (s *store) Traits() driver.Traits {
	t := s.Store.Traits()
	t.Backend = "locktest"
	return t
}

// ask calls do, unless the store is away.
func (s *store) ask(ctx context.Context, do func()) error {
	s.mu.Lock()
	delay := s.delay
	s.mu.Unlock()
	if delay > 0 {
		timer := time.NewTimer(delay)
		defer timer.Stop()
		select {
		case <-timer.C:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.away {
		return driver.ErrUnavailable
	}
	do()
	return nil
}

// Do implements [driver.Store].
func (s *store) Do(ctx context.Context, claims []*driver.Claim) {
	err := s.ask(ctx, func() {
		s.Store.Do(ctx, claims)
		for _, c := range claims {
			s.retoken(c)
		}
	})
	if err != nil {
		for _, c := range claims {
			c.Answer = driver.Answer{Err: err}
		}
	}
}

// Inspect implements [driver.Inspector].
func (s *store) Inspect(ctx context.Context, name string) (all []driver.Entry, err error) {
	err = s.ask(ctx, func() {
		all, _ = s.Store.Inspect(ctx, name) // it has no errors
		for i := range all {
			s.retell(&all[i])
		}
	})
	return all, err
}

// List implements [driver.Inspector].
func (s *store) List(ctx context.Context, prefix string) iter.Seq2[driver.Entry, error] {
	return func(yield func(driver.Entry, error) bool) {
		var all []driver.Entry
		err := s.ask(ctx, func() {
			for e := range s.Store.List(ctx, prefix) { //nolint:errcheck // it has no errors
				s.retell(&e)
				all = append(all, e)
			}
		})
		for _, e := range all {
			if !yield(e, nil) {
				return
			}
		}
		if err != nil {
			yield(driver.Entry{}, err)
		}
	}
}

// retell gives an entry the token that its holder was given.
func (s *store) retell(e *driver.Entry) {
	if e.Token > 0 {
		e.Token += s.added[e.ID]
	}
}

// Revoke implements [driver.Inspector].
func (s *store) Revoke(ctx context.Context, e driver.Entry) error {
	if err := s.ask(ctx, func() {}); err != nil {
		return err
	}
	return s.Store.Revoke(ctx, e)
}

// retoken adds to a claim's token what NextToken asked for.
func (s *store) retoken(c *driver.Claim) {
	if c.State != driver.Granted || c.Op != driver.Take {
		return
	}
	if _, again := s.added[c.ID]; !again {
		if s.next > 0 {
			s.add, s.next = s.next-c.Token, 0
		}
		if s.added == nil {
			s.added = make(map[string]int64)
		}
		s.added[c.ID] = s.add
	}
	c.Token += s.added[c.ID]
}
