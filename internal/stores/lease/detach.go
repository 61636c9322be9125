package lease

import (
	"context"

	"github.com/interlock-go/lock/driver"
)

// Detach implements [driver.Detacher]. An entry depends on no connection, and no renewal shortens
// it, so a detached lock is one that was renewed for a long time. Every release respects that.
func (s *Store) Detach(ctx context.Context, c *driver.Claim) {
	renewal := *c
	renewal.Op, renewal.Sent = driver.Renew, driver.Now()
	updates := s.updatesFor([]*driver.Claim{&renewal})
	updates[0].hasUserContext = true
	s.commit(ctx, updates) // in no group, which would end with ctx
	c.Answer = renewal.Answer
}

// Resume implements [driver.Detacher]. A new state has no confirmed write, so the renewal makes
// one, however much time the entry has left.
func (s *Store) Resume(ctx context.Context, c *driver.Claim) {
	c.Data = new(claimState)
	s.Detach(ctx, c)
}

// Namespace implements [driver.Detacher].
func (s *Store) Namespace() string { return s.config.Location + "/" + Key(s.config.Prefix, "") }
