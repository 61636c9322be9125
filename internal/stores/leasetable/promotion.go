package leasetable

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/stores/lease"
)

// A promoted standby that lagged lacks the last grants and renewals, and so gives those locks to others
// early. If its Source can watch for a promotion, the store remembers the last confirmed write of each
// holder, and tells those holders whose write is missing. The others keep their locks.

var errNotReplicated = fmt.Errorf("%w: a standby was promoted that lacks the lock's last write", driver.ErrTaken)

// holders are the claims that have their locks. A nil *holders remembers none.
type holders struct {
	mu   sync.Mutex
	byID map[string]holder
}

type holder struct {
	name    string
	lost    func(error)
	until   int64     // see [lease.Confirmed]
	expires time.Time // by then the lock has ended, unless it was renewed
}

// note records the answers to claims. Only a claim with Lost can become a holder.
func (h *holders) note(claims ...*driver.Claim) {
	if h == nil {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, c := range claims {
		lost := c.Lost
		if lost == nil { // a renewal
			lost = h.byID[c.ID].lost
		}
		switch {
		case c.State == driver.Gone:
			delete(h.byID, c.ID)
		case c.State == driver.Granted && c.Op != driver.Free && lost != nil:
			h.byID[c.ID] = holder{c.Name, lost, lease.Confirmed(c), time.Now().Add(c.TTL)}
		}
	}
}

// forget removes a holder, and reports whether it was one.
func (h *holders) forget(id string) bool {
	if h == nil {
		return false
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	_, known := h.byID[id]
	delete(h.byID, id)
	return known
}

// Do implements [driver.Store].
func (s *Store) Do(ctx context.Context, claims []*driver.Claim) {
	for _, c := range claims {
		if c.Op == driver.Free { // first, so that its own release never looks like a loss
			s.holders.forget(c.ID)
		}
	}
	s.Store.Do(ctx, claims)
	s.holders.note(claims...)
}

// Detach implements [driver.Detacher].
func (s *Store) Detach(ctx context.Context, c *driver.Claim) {
	if s.Store.Detach(ctx, c); c.State == driver.Granted {
		s.holders.forget(c.ID)
	}
}

// Resume implements [driver.Detacher].
func (s *Store) Resume(ctx context.Context, c *driver.Claim) {
	s.Store.Resume(ctx, c)
	s.holders.note(c)
}

// HoldsLocks is for [Source.Watch].
func (s *Store) HoldsLocks() bool {
	s.holders.mu.Lock()
	defer s.holders.mu.Unlock()
	for id, h := range s.holders.byID {
		if time.Now().Before(h.expires) {
			return true
		}
		delete(s.holders.byID, id)
	}
	return false
}

// FollowPromotion is for [Source.Watch], whose query runs a statement on a promoted standby of Postgres.
// It also replaces the connections, so that renewals go where a new process would connect.
func (s *Store) FollowPromotion(query func(statement, arg string) ([][]string, error)) error {
	s.table.pool.own.Replace()
	s.holders.mu.Lock()
	held := maps.Clone(s.holders.byID) // before the read, which may miss a later write
	s.holders.mu.Unlock()
	names := slices.Collect(maps.Values(held))
	rows, err := query("SELECT name, record FROM "+s.table.quoted+" WHERE name = ANY ($1::text[]) AND NOT "+Postgres.falseCondition(),
		arrayOf(names, func(h holder) string { return lease.Key(s.prefix, h.name) }))
	if err != nil {
		return err
	}
	for _, row := range rows {
		record, _ := lease.Decode(row[1]) // one that is malformed proves no lock
		for _, entry := range record.Holders {
			if entry.Until >= held[entry.ID].until {
				delete(held, entry.ID)
			}
		}
	}
	for id, h := range held {
		if s.holders.forget(id) {
			h.lost(errNotReplicated)
		}
	}
	return nil
}
