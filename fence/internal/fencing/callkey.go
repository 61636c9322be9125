package fencing

import (
	"context"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/interlock-go/lock"
)

// callKey groups the calls of one holder. Fields that do not matter to a map are left empty.
type callKey struct {
	pool            any
	goroutine       string
	table, resource string
	token           lock.Token
}

// poolKey returns pool, or a unique value if pool cannot be the key of a map. A user's wrapper
// that is not comparable would panic there.
func poolKey(pool any) any {
	if reflect.ValueOf(pool).Comparable() {
		return pool
	}
	return new(byte)
}

// removeFrom removes value from the key's list, and deletes an empty list.
func removeFrom[T comparable](lists map[callKey][]T, key callKey, value T) {
	lists[key] = slices.DeleteFunc(lists[key], func(other T) bool { return other == value })
	if len(lists[key]) == 0 {
		delete(lists, key)
	}
}

// expiringSet contains each key for a limited time.
type expiringSet struct {
	mu      sync.Mutex // for changes
	members sync.Map
}

type member struct {
	timer   *time.Timer
	removed chan struct{}
}

// add inserts the key, or restarts its time.
func (s *expiringSet) add(key callKey, lasts time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if m, ok := s.members.Load(key); ok {
		m.(member).timer.Reset(lasts)
		return
	}
	s.members.Store(key, member{time.AfterFunc(lasts, func() { s.remove(key) }), make(chan struct{})})
}

func (s *expiringSet) remove(key callKey) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if m, ok := s.members.LoadAndDelete(key); ok {
		m.(member).timer.Stop()
		close(m.(member).removed)
	}
}

func (s *expiringSet) has(key callKey) bool {
	_, ok := s.members.Load(key)
	return ok
}

// awaitRemoval returns when the key is absent, after limit, or when ctx has ended.
func (s *expiringSet) awaitRemoval(ctx context.Context, key callKey, limit time.Duration) {
	if m, ok := s.members.Load(key); ok {
		select {
		case <-m.(member).removed:
		case <-time.After(limit):
		case <-ctx.Done():
		}
	}
}
