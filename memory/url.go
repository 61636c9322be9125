package memory

import (
	"context"
	"strings"
	"sync"

	"github.com/interlock-go/lock/driver"
)

func init() { driver.Register(open, "memory") }

type storeKey struct{ name, prefix string }

var stores struct {
	mu     sync.Mutex
	byName map[storeKey]*Store
}

// open returns the store that the URL names.
func open(_ context.Context, u *driver.URL) (driver.Store, error) {
	prefix := u.Str("prefix", "")
	if u.User != "" || u.Path != "" || len(u.Hosts) > 1 {
		u.Mistake("expected memory://name")
	}
	if err := u.Check(); err != nil {
		return nil, err
	}
	return lookup(storeKey{strings.Join(u.Hosts, ""), prefix}), nil
}

// Named returns the store that lock.Open uses for memory://name without a prefix.
func Named(name string) *Store { return lookup(storeKey{name: name}) }

func lookup(key storeKey) *Store {
	stores.mu.Lock()
	defer stores.mu.Unlock()
	s := stores.byName[key]
	if s == nil {
		s = &Store{key: key}
		if stores.byName == nil {
			stores.byName = make(map[storeKey]*Store)
		}
		stores.byName[key] = s
	}
	return s
}
