package lease

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/rtt"
	"github.com/interlock-go/lock/internal/contract"
)

var _ interface {
	driver.Store
	driver.Waiter
	driver.Inspector
	driver.Recorder
	driver.Detacher
	driver.Watcher
	contract.Limited
} = (*Store)(nil)

// Store implements [driver.Store] and its optional interfaces on a [Backend].
type Store struct {
	backend Backend
	config  Config
	watcher Watcher // may be nil
	creator Creator // may be nil
	peeker  Peeker  // may be nil
	local   localWaiters
	groups  groups
	sweeps  sweepSchedule
	reads   rtt.Estimator
	callers chan struct{} // a semaphore: see shield
	life    context.Context
	end     context.CancelFunc

	repeating chan struct{} // a semaphore: see snapshotsOnLiveConn
}

// New returns a Store, which owns the backend.
func New(backend Backend, config Config) *Store {
	t := &config.Traits
	t.Ends, t.MaxTTL = driver.EndsClock, 30*24*time.Hour
	t.Shared, t.Slots, t.Extend, t.Records, t.Detach = true, true, true, true, true
	t.Batch, t.SameName = 64, true
	config.Batch, config.Parallel = max(config.Batch, 1), max(config.Parallel, 1)
	config.MaxRecordSize, config.MaxSlots = cmp.Or(config.MaxRecordSize, MaxRecordSize), cmp.Or(config.MaxSlots, MaxSlots)
	config.MaxPoll = max(config.MaxPoll, leastMaxPoll)
	config.RenewBatch, config.RenewCalls = max(config.RenewBatch, config.Batch), cmp.Or(config.RenewCalls, t.Calls, 64)
	s := &Store{backend: backend, config: config, callers: make(chan struct{}, maxCallers), repeating: make(chan struct{}, 1)}
	s.life, s.end = context.WithCancel(context.Background())
	s.watcher, s.config.Traits.Watch = backend.(Watcher)
	s.creator, _ = backend.(Creator)
	s.peeker, _ = backend.(Peeker)
	s.sweeps.sweeper, _ = backend.(Sweeper)
	return s
}

// Traits implements [driver.Store].
func (s *Store) Traits() driver.Traits { return s.config.Traits }

// RenewalLimit makes renewals wait in package lock, which knows their deadlines.
func (s *Store) RenewalLimit() (calls, locks int) { return s.config.RenewCalls, s.config.RenewBatch }

// Close implements [driver.Store].
func (s *Store) Close() error {
	s.end()
	s.sweeps.stop()
	return s.backend.Close()
}

// Do implements [driver.Store]. Claims of one name share a read and a write.
func (s *Store) Do(ctx context.Context, claims []*driver.Claim) {
	size, parallel := s.config.Batch, s.config.Parallel
	if areRenewals(claims) {
		ctx, size = WithRenewal(ctx), s.config.RenewBatch
	} else if s.config.ClockFloor {
		parallel = len(claims) // so that new names wait for the same tick
	}
	// The clean-up of lost locks must not take the writes that an overloaded server has for the others.
	parallel = min(parallel, max(len(claims)-expiringReleases(claims), 1))
	var wg sync.WaitGroup
	updates := slices.DeleteFunc(s.updatesFor(claims), func(u *update) bool {
		if !u.hasManyHolders() {
			return false
		}
		later := s.enter(ctx, u)
		if later != nil {
			wg.Go(later)
		}
		return later != nil
	})
	batches := slices.Collect(slices.Chunk(updates, size))
	var next atomic.Int64
	work := func() {
		for i := next.Add(1) - 1; i < int64(len(batches)); i = next.Add(1) - 1 {
			s.commit(ctx, batches[i])
			for _, u := range batches[i] {
				s.leave(u)
			}
		}
	}
	for range min(len(batches), parallel) - 1 {
		wg.Go(work)
	}
	work()
	wg.Wait()
}

func (s *Store) updatesFor(claims []*driver.Claim) []*update {
	var updates []*update
	byName := make(map[string]*update, len(claims))
	for _, c := range claims {
		u := byName[c.Name]
		if u == nil {
			u = &update{key: Key(s.config.Prefix, c.Name), decode: Decode, apply: (*update).answer}
			byName[c.Name], updates = u, append(updates, u)
		}
		u.claims = append(u.claims, c)
	}
	return updates
}

// answer applies the claims to the edit. Their answers are tentative until it is written.
func (u *update) answer() {
	for _, c := range u.claims {
		switch c.Op {
		case driver.Take:
			c.Answer = u.edit.acquire(c)
		case driver.Renew:
			c.Answer = u.edit.renew(c)
		case driver.Free:
			if c.Answer = u.edit.release(c); slices.Contains(u.mayHaveFreed, c) {
				c.Err = nil // its own write has removed the entry
			}
		}
	}
}
