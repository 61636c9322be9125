package memstore

import (
	"context"

	"github.com/interlock-go/lock/driver"
)

var _ driver.Detacher = (*Store)(nil)

// Detach implements [driver.Detacher]. A lock here belongs to no Locker, so it is a renewal.
func (s *Store) Detach(_ context.Context, c *driver.Claim) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.renew(c)
}

// Resume implements [driver.Detacher].
func (s *Store) Resume(_ context.Context, c *driver.Claim) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.renew(c); c.State == driver.Granted && c.Lost != nil {
		find(s.queues[c.Name], c.ID).lost = c.Lost
	}
}

// Namespace implements [driver.Detacher].
func (s *Store) Namespace() string { return s.Name + "?" + s.Prefix }
