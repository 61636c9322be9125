// Package clusterpin decides which cluster a Locker talks to. An address can pass to a server of
// another cluster, which would grant locks that are held. The rules:
//
//  1. Open pins the cluster of most listed servers.
//  2. A server is ours if it has our cluster's ID, and our marker or one of our leases. Any other
//     is unavailable, unless a server that is ours shows the same ID and marker.
//  3. Holders are told once our cluster is unreachable and all addresses lead to one other.
//  4. The Locker follows that one 30 s after contact ended, which protects other processes, or after
//     the longest TTL that it held then, if that is longer.
//
// A store passes ID and marker as one string, the identity. ZooKeeper has no ID; its marker is the
// prefix's node, and its leases are sessions. A copy of our data with our ID passes for our cluster.
package clusterpin

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
)

var (
	// ErrForeign is the error for a server of another cluster.
	ErrForeign = fmt.Errorf("%w: the server belongs to a different cluster than the one that was opened", lock.ErrUnavailable)
	// ErrMixed means that Open cannot tell which cluster is meant.
	ErrMixed = fmt.Errorf("%w: the addresses lead to different clusters; list only members of one cluster", lock.ErrUnavailable)

	errReplaced = fmt.Errorf("%w: all addresses lead to a different cluster now", driver.ErrSessionEnded)
)

// Pin holds the identity of a Locker's cluster. The zero value has none. It is safe for concurrent use.
type Pin struct {
	mu      sync.Mutex
	id      string
	leases  map[int64]time.Time // when each ends
	holders map[any]holder
	outage  *outage // nil while the cluster is reachable
}

type holder struct {
	ttl  time.Duration
	lost func(error)
}

// outage is a time without contact to the pinned cluster.
type outage struct {
	began       time.Time
	followDelay time.Duration
	answers     map[uint64]string // the identities of other clusters' members: see FollowMember
}

// ID returns the pinned identity.
func (p *Pin) ID() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.id
}

// Set pins id: at Open, or when a server that is ours reports a new identity.
func (p *Pin) Set(id string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.id, p.outage = id, nil
}

// Update is Set for the answer to a request that began while old was pinned. It does nothing if
// the pin has moved since, because the answer may be out of date.
func (p *Pin) Update(old, id string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.id == old {
		p.id, p.outage = id, nil
	}
}

// Check returns [ErrForeign] unless id is pinned. If it is, the cluster counts as reachable.
func (p *Pin) Check(id string) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if id != p.id {
		return ErrForeign
	}
	p.outage = nil
	return nil
}

// maxProofs bounds the requests that a foreign server costs.
const maxProofs = 4

// AddLease records a lease that lasts for ttl from now. No other cluster may have one with that id.
func (p *Pin) AddLease(id int64, ttl time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.leases == nil {
		p.leases = make(map[int64]time.Time)
	}
	if _, known := p.leases[id]; !known {
		p.pruneLeasesLocked()
	}
	p.leases[id] = time.Now().Add(ttl)
}

// RemoveLease forgets a lease that is being revoked.
func (p *Pin) RemoveLease(id int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.leases, id)
}

// Leases returns the few leases that last longest. One that has ended proves nothing: only an old
// snapshot would have it.
func (p *Pin) Leases() []int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.pruneLeasesLocked()
	ids := slices.SortedFunc(maps.Keys(p.leases), func(a, b int64) int { return p.leases[b].Compare(p.leases[a]) })
	return ids[:min(len(ids), maxProofs)]
}

func (p *Pin) pruneLeasesLocked() {
	now := time.Now()
	maps.DeleteFunc(p.leases, func(_ int64, end time.Time) bool { return !end.After(now) })
}

// Hold records a held lock until Release of the same key, a pointer. lost tells its holder.
func (p *Pin) Hold(key any, ttl time.Duration, lost func(error)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.holders == nil {
		p.holders = make(map[any]holder)
	}
	p.holders[key] = holder{ttl, lost}
	if p.outage != nil { // the grant was the connection's last answer
		p.outage.followDelay = max(p.outage.followDelay, ttl)
	}
}

// Release forgets a held lock.
func (p *Pin) Release(key any) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.holders, key)
}

// Miss records that the store has no connection to the pinned cluster, until a Check succeeds.
func (p *Pin) Miss() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.outage = p.outageLocked()
}

// Reachable reports whether the cluster has answered since the last Miss.
func (p *Pin) Reachable() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.outage == nil
}

// outageLocked returns the present outage, or one that begins now.
func (p *Pin) outageLocked() *outage {
	if p.outage != nil {
		return p.outage
	}
	o := &outage{began: time.Now(), followDelay: lock.DefaultTTL, answers: make(map[uint64]string)}
	for _, h := range p.holders {
		o.followDelay = max(o.followDelay, h.ttl)
	}
	return o
}

func (o *outage) left() time.Duration { return max(o.followDelay-time.Since(o.began), 0) }

// Left returns how much longer the cluster must be unreachable before another is followed.
func (p *Pin) Left() time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.outageLocked().left()
}

// Explain adds to the error for a foreign server what the user can do, and how long is left.
func (p *Pin) Explain(err error) error {
	when := "once"
	if left := p.Left(); left > 0 {
		when = fmt.Sprintf("in %v, if", cmp.Or(left.Round(time.Second), time.Second))
	}
	return fmt.Errorf("%w; if the servers were replaced, restart the program, or it follows %s all addresses lead to the new ones", err, when)
}

// Replaced reports whether the cluster is unreachable and all servers belong to one other. ids is as
// for [Choose]. The answer of a remembered address, which DNS does not confirm, must be passed as "".
func (p *Pin) Replaced(ids []string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.replacedLocked(ids)
}

func (p *Pin) replacedLocked(ids []string) bool {
	return p.outage != nil && len(ids) > 0 && !slices.ContainsFunc(ids, func(id string) bool { return id == "" || id == p.id || id != ids[0] })
}

// Follow applies rules 3 and 4, and reports whether it has pinned another cluster. ids is as for
// [Pin.Replaced].
func (p *Pin) Follow(ids []string) bool {
	for _, h := range p.takeHolders(ids) {
		h.lost(errReplaced)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.replacedLocked(ids) || p.outage.left() > 0 {
		return false
	}
	p.id, p.outage, p.leases = ids[0], nil, nil // by its leases the old cluster would be ours too
	return true
}

func (p *Pin) takeHolders(ids []string) (taken map[any]holder) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.replacedLocked(ids) {
		taken, p.holders = p.holders, nil
	}
	return taken
}

// FollowMember is Miss and Follow for a store that cannot choose which of its servers answers. A
// member with the identity id has done so. Answers count since the last one of the pinned cluster.
func (p *Pin) FollowMember(member uint64, id string, servers int) bool {
	p.mu.Lock()
	p.outage = p.outageLocked()
	p.outage.answers[member] = id
	ids := slices.Collect(maps.Values(p.outage.answers))
	p.mu.Unlock()
	return len(ids) >= servers && p.Follow(ids)
}
