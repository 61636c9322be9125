// Package memory keeps locks in the memory of one process, mainly for tests. It is also the
// shortest example of a [driver.Store].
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
// The process has one store for each name and value of the parameter prefix: see [Named]. The
// parameters of [lock.Open] apply too.
//
// Its page in the manual is:
// https://github.com/interlock-go/lock/blob/main/docs/backends/memory.md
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
