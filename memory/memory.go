// Package memory keeps locks in the memory of one process, mainly for tests.
//
//	store := memory.NewStore()
//	locker, err := memory.New(ctx, store) // any number of Lockers can share a store
//	if err != nil {
//		return err
//	}
//	defer locker.Close()
//	return lock.Do(ctx, locker, "report", func(ctx context.Context, _ *lock.Handle) error {
//		return build(ctx) // ctx ends if the lock is lost
//	})
//
// [Store.Break] takes a lock away, to test how your code reacts.
//
// Other processes do not see these locks. Locks, the records of package once and the token counter
// are lost when the process ends, so tokens have the level [lock.FencingVolatile].
//
// # URL
//
//	memory://name
//
// The process has one store for each name and value of the parameter prefix: see [Named]. Its job
// records end when its last Locker closes, but its tokens keep growing. The parameters of [lock.Open]
// apply too. fencing=counter is accepted, and changes nothing.
//
// Its page in the manual is:
// https://github.com/interlock-go/lock/blob/main/docs/backends/memory.md
package memory

import (
	"context"
	"errors"
	"fmt"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/stores/memstore"
)

// Store is a set of locks. The zero value is ready. Several Lockers may use one Store, from many
// goroutines at once.
type Store struct {
	data    memstore.Store
	isNamed bool
	lockers int // of a named store, under named.mu
}

// Break tells all holders that the lock is lost, and gives it to the next in the queue. It
// reports whether anybody had the lock.
func (s *Store) Break(name string) bool { return s.data.Break(name) }

// NewStore returns an empty Store.
func NewStore() *Store { return new(Store) }

// New returns a Locker on the store.
func New(_ context.Context, s *Store, opts ...lock.SetupOption) (lock.Locker, error) {
	b, err := NewBackend(s)
	if err != nil {
		return nil, err
	}
	l, err := lock.New(b, opts...)
	if err != nil {
		return nil, errors.Join(err, b.Close())
	}
	return l, nil
}

// NewBackend returns s as a [driver.Store], for [lock.New]. A nil Store is [lock.ErrInvalid].
func NewBackend(s *Store) (driver.Store, error) {
	if s == nil {
		return nil, fmt.Errorf("memory: %w: nil Store", lock.ErrInvalid)
	}
	if s.isNamed {
		return newNamedBackend(s), nil
	}
	return &s.data, nil
}
