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
// [Locker.Pause] and [Fence] test what a holder does when it wakes up after its lock has expired.
//
// Handles, Contexts and errors are the same as on any other store. The package also works
// under testing/synctest, where a TTL of an hour passes at once.
//
// The in-memory store does not have the limits of yours. It accepts any number of TTLs from 100 ms
// to 30 days, can change that of a held lock, and serves waiters in order. The [guide] shows how
// to run a test on real stores too.
//
// [guide]: https://github.com/interlock-go/lock/blob/main/docs/testing.md
package locktest

import (
	"sync"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/stores/memstore"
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
	l := &Locker{t: t, store: &store{Store: memstore.New(), paused: map[string]bool{}, processes: map[lock.Locker]*process{}}}
	l.Locker = l.Another(opts...)
	return l
}

// Unwrap returns the Locker underneath.
func (l *Locker) Unwrap() lock.Locker { return l.Locker }

// Another returns a second Locker on the same store, like that of another process. Away,
// Delay and NextToken affect both, and CutOff only one.
func (l *Locker) Another(opts ...lock.SetupOption) lock.Locker {
	l.t.Helper()
	p := newProcess(l.store)
	other, err := lock.New(p, opts...)
	if err != nil {
		l.t.Fatalf("locktest: %v", err)
	}
	l.store.set(func() { l.store.processes[other] = p })
	l.t.Cleanup(func() {
		l.Away(false) // or Close would wait for the store
		l.Delay(0)
		p.connect()
		_ = other.Close() // the test may have closed it
	})
	return other
}

// Fenced is [Locker.Another] with fencing tokens: each call stands for a further process.
func (l *Locker) Fenced(opts ...lock.SetupOption) *lock.FencedLocker {
	l.t.Helper()
	fenced, err := lock.Fenced(l.Another(opts...), lock.FencingVolatile)
	if err != nil {
		l.t.Fatalf("locktest: %v", err)
	}
	return fenced
}

// Pause lets the lock name expire, as if its holder's process had been paused for longer than the
// TTL. The holder is not told: its Context ends only with Confirm, Release, or the next renewal, which
// is up to a third of the TTL later. The test fails if nobody has the lock.
//
// Call Pause at the point where the holder would stop, and then take the lock through another
// Locker. Callers of the holder's own Locker wait until it has returned.
func (l *Locker) Pause(name string) {
	l.t.Helper()
	l.store.set(func() { l.store.paused[name] = true })
	defer l.store.set(func() { delete(l.store.paused, name) })
	if !l.store.Break(name) {
		l.t.Errorf("locktest: Pause(%q): the lock is not held", name)
	}
}

// CutOff is [Locker.Away] for one process, until reconnect is called. locker is l, a result of
// its Another, or a wrapper of one with an Unwrap method.
//
// Its locks expire after their TTL, and others can then take them. Its waiters lose their
// places in the queue. It does not hear of Lose, so it can go on beside the next holder until its
// Deadline, or until a renewal after reconnect.
func (l *Locker) CutOff(locker lock.Locker) (reconnect func()) {
	l.t.Helper()
	p := l.store.processOf(locker)
	if p == nil {
		l.t.Errorf("locktest: CutOff(%T): pass this Locker, or one from its Another", locker)
		return func() {}
	}
	p.cutOff()
	return p.connect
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
	*memstore.Store

	mu    sync.Mutex
	away  bool
	delay time.Duration
	next  int64            // the token of the next grant; 0 if the test has not set it
	add   int64            // to the tokens of later grants
	added map[string]int64 // to earlier ones, by the claim's ID

	paused    map[string]bool // the names that Pause is taking away
	processes map[lock.Locker]*process
}

// processOf returns nil if locker is not on this store.
func (s *store) processOf(locker lock.Locker) *process {
	if wrapper, ok := locker.(interface{ Unwrap() lock.Locker }); ok {
		return s.processOf(wrapper.Unwrap())
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for known, p := range s.processes { // an index would panic for a type that is not comparable
		if known == locker {
			return p
		}
	}
	return nil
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

// retell gives an entry the token that its holder was given.
func (s *store) retell(e *driver.Entry) {
	if e.Token > 0 {
		e.Token += s.added[e.ID]
	}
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
