package storetest

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/evaluate"
	"github.com/interlock-go/lock/internal/base/backoff"
)

const (
	// leadTime lets the waiter queue, and the replicas catch up, before the leader is killed.
	leadTime = time.Second
	// loadInterval is the time between two free locks, and so the precision of an outage.
	loadInterval = 50 * time.Millisecond
	// loadMaxWait is how long a request for a free lock waits.
	loadMaxWait = time.Second
)

// failoverTrial kills a store's leader while one process holds a lock, a second one waits for it, and
// a third one takes free locks.
type failoverTrial struct {
	store                *Store
	holder, waiter, load lock.Locker
}

func newFailoverTrial(t testing.TB, s *Store) *failoverTrial {
	t.Helper()
	return &failoverTrial{store: s, holder: s.Locker(t), waiter: s.Locker(t), load: s.Locker(t)}
}

// secondGrant is the outcome of the waiter's Acquire.
type secondGrant struct {
	overlaps bool // with the first grant
	err      error
}

func (f *failoverTrial) run(ctx context.Context) (*evaluate.Failover, error) {
	var background sync.WaitGroup
	defer background.Wait()
	ctx, cancel := context.WithTimeout(ctx, failoverTimeout)
	defer cancel()

	held, err := f.holder.Acquire(ctx, "held", lock.WithToken())
	if err != nil {
		return nil, err
	}
	validUntil := held.Deadline()
	second := make(chan secondGrant, 1)
	background.Go(func() {
		_, err := f.waiter.Acquire(ctx, "held", lock.WithToken())
		second <- secondGrant{overlaps: time.Now().Before(validUntil) || held.Err() == nil, err: err}
	})
	gaps := new(grantGaps)
	if err := f.takeFreeLock(ctx, "first", gaps); err != nil {
		return nil, err
	}
	background.Go(func() { f.takeFreeLocks(ctx, gaps) })

	backoff.Sleep(ctx, leadTime)
	if err := f.store.changeCluster(ctx, failOver); err != nil {
		return nil, err
	}
	if err := f.takeFreeLock(ctx, "last", gaps); err != nil {
		return nil, fmt.Errorf("no lock afterwards: %w", err)
	}
	result := &evaluate.Failover{Outage: gaps.longest()}

	isHeld, err := confirm(ctx, held)
	if err != nil {
		return nil, err
	}
	if isHeld && len(second) == 0 {
		result.LockKept = true
		return result, nil
	}
	grant := <-second
	if grant.err != nil {
		return nil, fmt.Errorf("waiter: %w", grant.err)
	}
	result.TwoHolders = grant.overlaps
	return result, nil
}

// confirm waits until the store has said whether h is held, or h has expired.
func confirm(ctx context.Context, h *lock.Handle) (isHeld bool, _ error) {
	for {
		switch err := h.Confirm(ctx); {
		case errors.Is(err, lock.ErrLost):
			return false, nil
		case !errors.Is(err, lock.ErrUnavailable) || !backoff.Sleep(ctx, loadInterval):
			return err == nil, err
		}
	}
}

// takeFreeLocks asks for locks by the clock, as a service's requests arrive, until ctx ends.
func (f *failoverTrial) takeFreeLocks(ctx context.Context, gaps *grantGaps) {
	var requests sync.WaitGroup
	defer requests.Wait()
	for n := 0; backoff.Sleep(ctx, loadInterval); n++ {
		requests.Go(func() {
			_ = f.takeFreeLock(ctx, strconv.Itoa(n), gaps, lock.MaxWait(loadMaxWait)) // a failure is part of a gap
		})
	}
}

func (f *failoverTrial) takeFreeLock(ctx context.Context, name string, gaps *grantGaps, opts ...lock.Option) error {
	h, err := f.load.Acquire(ctx, name, append(opts, lock.WithToken())...)
	if err == nil {
		gaps.noteGrant()
		_ = h.Release(ctx) // otherwise it expires
	}
	return err
}

// grantGaps measures the longest time between two grants.
type grantGaps struct {
	mu   sync.Mutex
	last time.Time
	max  time.Duration
}

func (g *grantGaps) noteGrant() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.last.IsZero() {
		g.max = max(g.max, time.Since(g.last))
	}
	g.last = time.Now()
}

func (g *grantGaps) longest() time.Duration {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.max
}
