package memory

import (
	"context"
	"strings"
	"sync"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/stores/memstore"
)

func init() { driver.Register(open, "memory") }

// named has the stores that URLs name, by their namespace. They stay, so that their tokens keep growing.
var named struct {
	mu     sync.Mutex
	stores map[[2]string]*Store
}

// open returns the store that the URL names.
func open(_ context.Context, u *driver.URL) (driver.Store, error) {
	prefix := u.Str("prefix", "")
	u.Choice("fencing", "counter", "counter") // so that it can stand in for Redis; every lock has a token
	if u.User != "" || u.Path != "" || len(u.Hosts) > 1 {
		u.Mistake("expected memory://name")
	}
	if err := u.Check(); err != nil {
		return nil, err
	}
	return NewBackend(lookup(strings.Join(u.Hosts, ""), prefix))
}

// Named returns the store that lock.Open uses for memory://name without a prefix.
func Named(name string) *Store { return lookup(name, "") }

func lookup(name, prefix string) *Store {
	named.mu.Lock()
	defer named.mu.Unlock()
	key := [2]string{name, prefix}
	if named.stores == nil {
		named.stores = make(map[[2]string]*Store)
	}
	if named.stores[key] == nil {
		named.stores[key] = &Store{data: memstore.Store{Name: name, Prefix: prefix}, isNamed: true}
	}
	return named.stores[key]
}

// namedBackend is one Locker's use of a store that a URL names. The last one removes the job records,
// or the job of a later test would not run.
type namedBackend struct {
	*memstore.Store

	lockers *int // of the store, under named.mu
}

func newNamedBackend(s *Store) namedBackend {
	named.mu.Lock()
	defer named.mu.Unlock()
	s.lockers++
	return namedBackend{Store: &s.data, lockers: &s.lockers}
}

// Close implements [driver.Store].
func (b namedBackend) Close() error {
	named.mu.Lock()
	defer named.mu.Unlock()
	*b.lockers--
	if *b.lockers == 0 {
		b.ClearRecords()
	}
	return nil
}
