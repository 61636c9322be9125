// Package memstore keeps locks in memory, for packages memory and locktest. It is the shortest
// example of a [driver.Store], and our tests embed it in stores that have a fault.
package memstore

import (
	"context"
	"sync"
	"time"

	"github.com/interlock-go/lock/driver"
)

// Store is a set of locks. The zero value is ready. Several Lockers may use one Store, and
// its methods may be called from many goroutines at once.
type Store struct {
	Name, Prefix string // of its URL, if it has one

	mu     sync.Mutex
	queues map[string][]*claimState // for each name its holders, and then its waiters in order of arrival
	last   int64                    // the latest token

	records map[string]int64
	watches map[*watch]struct{}
}

// New returns an empty Store.
func New() *Store { return new(Store) }

// Traits are those of a clock and a counter in one process.
func (s *Store) Traits() driver.Traits {
	return driver.Traits{Guarantees: driver.Guarantees{
		Backend: "memory", Fencing: driver.FencingVolatile, Ends: driver.EndsClock,
		MinTTL: 100 * time.Millisecond, MaxTTL: 30 * 24 * time.Hour,
		FIFO: true, Shared: true, Slots: true, Extend: true, Survives: driver.FaultClock,
		Records: true, Detach: true, Watch: true,
	}, Slack: 2 * time.Millisecond, Prompt: true}
}

// Do implements [driver.Store].
func (s *Store) Do(_ context.Context, claims []*driver.Claim) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range claims {
		switch c.Op {
		case driver.Take:
			s.acquire(c)
		case driver.Renew:
			s.renew(c)
		case driver.Free:
			s.release(c)
		}
	}
}

// Close implements [driver.Store]. It does nothing: the store may have other
// users.
func (s *Store) Close() error { return nil }
