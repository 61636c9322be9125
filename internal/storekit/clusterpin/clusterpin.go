// Package clusterpin decides which cluster a Locker talks to. An address can pass to a server of
// another cluster, which would grant locks that are held. So a store reads each server's identity,
// a string that is not empty, and follows these rules:
//
//  1. Open pins the cluster that [Choose] returns.
//  2. A server of another cluster is unavailable.
//  3. A restored or replaced cluster is followed once every listed server belongs to it, and the
//     pinned one has been unreachable for so long that its holders have given up.
package clusterpin

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/interlock-go/lock"
)

var (
	// ErrForeign is the error for a server of another cluster.
	ErrForeign = fmt.Errorf("%w: the server belongs to a different cluster than the one that was opened", lock.ErrUnavailable)
	// ErrMixed means that Open cannot tell which cluster is meant.
	ErrMixed = fmt.Errorf("%w: the addresses lead to different clusters; list only members of one cluster", lock.ErrUnavailable)
)

// Choose returns the cluster of most listed servers, or else the only one that has answered. ids has
// the identity of each listed server, or "" if it has not answered. If none has, the result is "".
// With a majority, further answers cannot change the choice.
func Choose(ids []string) (id string, majority bool, err error) {
	votes := make(map[string]int)
	for _, vote := range ids {
		if vote == "" {
			continue
		}
		id = vote
		if votes[id]++; 2*votes[id] > len(ids) {
			return id, true, nil
		}
	}
	if len(votes) > 1 {
		return "", false, ErrMixed
	}
	return id, false, nil
}

// Pin holds the identity of a Locker's cluster. The zero value has none. It is safe for concurrent use.
type Pin struct {
	mu      sync.Mutex
	id      string
	longest time.Duration // of all TTLs
	missed  time.Time     // since when the cluster is unreachable; zero if it is not
}

// ID returns the pinned identity.
func (p *Pin) ID() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.id
}

// Set pins id: at Open, or when the pinned cluster itself reports a new identity.
func (p *Pin) Set(id string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.id, p.missed = id, time.Time{}
}

// Check returns [ErrForeign] unless id is pinned. If it is, the cluster counts as reachable.
func (p *Pin) Check(id string) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if id != p.id {
		return ErrForeign
	}
	p.missed = time.Time{}
	return nil
}

// Miss records that the store has no connection to the pinned cluster, until a Check succeeds.
func (p *Pin) Miss() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.missed.IsZero() {
		p.missed = time.Now()
	}
}

// UseTTL records the TTL of a lock that the Locker was asked for.
func (p *Pin) UseTTL(ttl time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.longest = max(p.longest, ttl)
}

// Overdue reports whether the cluster has been unreachable for the longest TTL, and at least for
// the default one, which other Lockers may use.
func (p *Pin) Overdue() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.overdue()
}

func (p *Pin) overdue() bool {
	return !p.missed.IsZero() && time.Since(p.missed) >= max(p.longest, lock.DefaultTTL)
}

// Follow pins another cluster if rule 3 allows it, and reports whether it did. ids is as for
// [Choose]. The answer of a remembered address, which DNS does not confirm, must be passed as "".
func (p *Pin) Follow(ids []string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.overdue() || len(ids) == 0 || slices.ContainsFunc(ids, func(id string) bool { return id == "" || id != ids[0] }) {
		return false
	}
	p.id, p.missed = ids[0], time.Time{}
	return true
}
