// Package memory keeps locks in the memory of one process, for tests and for programs of
// one process. It is also the shortest example of a [driver.Store], and passes the same
// suite as the others.
//
// # How it works
//
// A [Store] has a queue for each name. The first in the queue has the lock, together with those
// behind it that may share it with all before them. A holder leaves the queue when it
// releases the lock, when its time is over, or when the lock is broken. Tokens come from
// one counter of the store.
//
// # How it waits
//
// Waiters stand in the queue behind the holders, in the order in which they came.
//
// # What breaks it
//
// Other processes do not see these locks. When the process ends, the locks, the records of
// package once and the counter are gone, so its tokens are only FencingVolatile.
//
// # URL and options
//
//	memory://name
//
// is one store per name, process and value of the parameter prefix. Locks of the same
// store exclude each other, whichever Locker took them.
package memory

import (
	"context"
	"fmt"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
)

// NewStore returns an empty Store.
func NewStore() *Store { return new(Store) }

// New returns a Locker on the store.
func New(_ context.Context, s *Store, opts ...lock.SetupOption) (lock.Locker, error) {
	b, err := NewBackend(s)
	if err != nil {
		return nil, err
	}
	return lock.New(b, opts...)
}

// NewBackend returns s as a [driver.Store], for [lock.New]. A nil Store is [lock.ErrInvalid].
func NewBackend(s *Store) (driver.Store, error) {
	if s == nil {
		return nil, fmt.Errorf("memory: %w: nil Store", lock.ErrInvalid)
	}
	return s, nil
}
