package memstore

import (
	"context"

	"github.com/interlock-go/lock/driver"
)

var _ driver.Watcher = (*Store)(nil)

// watch is one call of Watch.
type watch struct {
	name    string
	changed func()
}

// Watch implements [driver.Watcher].
func (s *Store) Watch(ctx context.Context, name string, changed func()) error {
	w := &watch{name, changed}
	s.mu.Lock()
	if s.watches == nil {
		s.watches = make(map[*watch]struct{})
	}
	s.watches[w] = struct{}{}
	s.mu.Unlock()
	changed()
	<-ctx.Done()
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.watches, w)
	return ctx.Err()
}

func (s *Store) notify(name string) {
	for w := range s.watches {
		if w.name == name {
			w.changed()
		}
	}
}
