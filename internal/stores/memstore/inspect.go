package memstore

import (
	"context"
	"iter"
	"strings"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/contract"
)

var _ driver.Inspector = (*Store)(nil)

// Inspect implements [driver.Inspector].
func (s *Store) Inspect(_ context.Context, name string) ([]driver.Entry, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var all []driver.Entry
	for _, p := range s.queue(name) {
		all = append(all, p.entry(name))
	}
	return all, nil
}

// List implements [driver.Inspector].
func (s *Store) List(ctx context.Context, prefix string) iter.Seq2[driver.Entry, error] {
	var all []driver.Entry
	s.mu.Lock()
	for name := range s.queues {
		if !strings.HasPrefix(name, prefix) {
			continue
		}
		queue := s.queue(name)
		if !contract.WantsWaiters(ctx) {
			queue = queue[:holders(queue)]
		}
		for _, p := range queue {
			all = append(all, p.entry(name))
		}
	}
	s.mu.Unlock()
	return func(yield func(driver.Entry, error) bool) {
		for _, e := range all {
			if !yield(e, nil) {
				return
			}
		}
	}
}

func (p *claimState) entry(name string) driver.Entry {
	e := driver.Entry{Name: name, ID: p.id, Owner: p.owner, Waits: p.token == 0}
	if !e.Waits {
		e.Left, e.Lost = p.until.Left(driver.Now()), p.revoked
		e.HeldFor = p.heldFor()
	}
	if p.others == 0 { // a lock that others may share has no fencing token
		e.Token = p.token
	}
	return e
}

// Revoke implements [driver.Inspector].
func (s *Store) Revoke(_ context.Context, e driver.Entry) error {
	s.mu.Lock()
	holder := find(s.queue(e.Name), e.ID)
	if holder == nil || holder.token == 0 {
		s.mu.Unlock()
		return driver.ErrTaken
	}
	holder.revoked = true
	s.notify(e.Name)
	if holder.released { // no work runs under it
		s.release(&driver.Claim{Name: e.Name, ID: e.ID})
	}
	lost := holder.lost
	s.mu.Unlock()
	lost(driver.ErrRevoked) // it need not wait for its next renewal
	return nil
}
