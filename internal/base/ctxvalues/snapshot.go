package ctxvalues

import (
	"context"
	"slices"
	"sync"
)

// maxKeys bounds Keys for a reader that keeps making new keys.
const maxKeys = 32

// Keys are those that a reader has looked up in any of its Snapshots. A Context cannot list its
// values, so only these can be copied.
type Keys struct {
	mu  sync.Mutex
	all []any // only grows
}

func (k *Keys) add(key any) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if len(k.all) < maxKeys && isComparable(key) && !slices.Contains(k.all, key) {
		k.all = append(k.all, key)
	}
}

func (k *Keys) list() []any {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.all
}

// Snapshot is a Context that never ends, for a reader that runs after the caller has returned, and
// must not miss a value. It reads the caller's Context only for a key that it has not copied.
type Snapshot struct {
	context.Context
	keys *Keys

	mu     sync.Mutex
	copied entries
}

// NewSnapshot copies the values that caller has for keys.
func NewSnapshot(caller context.Context, keys *Keys) *Snapshot {
	s := &Snapshot{Context: context.WithoutCancel(caller), keys: keys}
	s.Update()
	return s
}

// Update copies the values of the keys that were added since.
func (s *Snapshot) Update() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, key := range s.keys.list()[len(s.copied):] {
		s.copied = append(s.copied, entry{key, s.Context.Value(key)})
	}
}

// Value implements [context.Context].
func (s *Snapshot) Value(key any) any {
	s.mu.Lock()
	value, found := s.copied.find(key)
	s.mu.Unlock()
	if found {
		return value
	}
	s.keys.add(key)
	return s.Context.Value(key)
}
