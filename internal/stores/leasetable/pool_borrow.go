package leasetable

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/interlock-go/lock/internal/stores/lease"
)

// borrowWait limits how long a statement waits for the application's pool before it also accepts
// the reserve.
const borrowWait = 50 * time.Millisecond

// borrower takes a connection from the application's pool for each statement, so that pool applies
// its checks and lifetimes. It keeps the last one in reserve, for when that pool has none to give.
type borrower struct {
	pool *pool

	open    atomic.Int64              // connections in reserve or in use
	failed  atomic.Pointer[time.Time] // the last attempt to borrow, if it failed
	pending atomic.Pointer[time.Time] // since when attempts have had no outcome

	mu       sync.Mutex // for sending on reserve
	reserve  chan *member
	renewals chan *member // unbuffered: renewals that accept the reserve get it first
}

func (b *borrower) get(ctx context.Context) (*member, error) {
	for b.pool.justBroke() && b.pool.shared.Stats().Idle > 0 { // drivers trust those that were used recently
		if m, err := b.await(ctx); err != nil || b.isAlive(ctx, m) {
			return m, err
		}
	}
	return b.await(ctx)
}

// attempt is the outcome of an attempt to borrow.
type attempt struct {
	member *member
	err    error
}

// await borrows a connection. If that fails or takes long, it also accepts the reserve.
func (b *borrower) await(ctx context.Context) (*member, error) {
	waiting, leave := context.WithCancel(ctx)
	defer leave()
	borrowCtx, pause, patience := b.plan(ctx, waiting)
	mayBorrow, impatient := time.After(pause), time.After(patience)
	attempts := make(chan attempt)
	var reserve, first chan *member
	var err error
	for err == nil || b.open.Load() > 0 {
		if reserve != nil && lease.IsRenewal(ctx) {
			first = b.renewals
		}
		select {
		case m := <-first:
			if b.isAlive(ctx, m) {
				return m, nil
			}
		case <-mayBorrow:
			go b.borrow(borrowCtx, attempts, waiting.Done())
		case a := <-attempts:
			if a.err == nil {
				return a.member, nil
			}
			err, reserve, mayBorrow, impatient = a.err, b.reserve, time.After(connectPause), nil
		case <-impatient:
			reserve = b.reserve
		case m := <-reserve:
			if b.isAlive(ctx, m) {
				return m, nil
			}
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	return nil, err
}

// plan returns the context of a statement's attempt to borrow, the pause before it, and the time
// until the statement accepts the reserve.
func (b *borrower) plan(ctx, waiting context.Context) (_ context.Context, pause, patience time.Duration) {
	borrowCtx, patience := ctx, borrowWait
	if stats := b.pool.shared.Stats(); stats.MaxOpenConnections > 0 && stats.InUse >= stats.MaxOpenConnections {
		borrowCtx, patience = waiting, 0 // it must not stay in the application's queue
	}
	if deadline, ok := ctx.Deadline(); ok {
		patience = min(patience, time.Until(deadline)/4)
	}
	if failed := b.failed.Load(); failed != nil && b.open.Load() > 0 {
		pause = connectPause - time.Since(*failed)
	}
	if pause > 0 {
		patience = 0
	} else if pending := b.pending.Load(); pending != nil {
		patience -= time.Since(*pending)
	}
	return borrowCtx, pause, patience
}

// borrow makes an attempt, and sends the outcome unless the caller has left.
func (b *borrower) borrow(ctx context.Context, outcome chan<- attempt, left <-chan struct{}) {
	b.pending.CompareAndSwap(nil, new(time.Now()))
	m, err := b.pool.newMember(ctx)
	b.pending.Store(nil)
	if err == nil {
		b.open.Add(1)
		b.failed.Store(nil)
	} else if ctx.Err() == nil {
		b.failed.Store(new(time.Now()))
	}
	select {
	case outcome <- attempt{m, err}:
	case <-left:
		if err == nil {
			b.put(m)
		}
	}
}

// isAlive reports whether a connection works. If not, it discards it.
func (b *borrower) isAlive(ctx context.Context, m *member) bool {
	if m.Broken() || b.pool.needsPing(m) && m.Ping(ctx) != nil {
		b.giveBack(m, true)
		return false
	}
	return true
}

// put makes a connection that works the reserve, unless a renewal waits for it.
func (b *borrower) put(m *member) {
	select {
	case b.renewals <- m:
		return
	default:
	}
	b.mu.Lock()
	spare := m
	if b.pool.life.Err() == nil {
		spare = b.takeReserve()
		b.reserve <- m
	}
	b.mu.Unlock()
	b.giveBack(spare, false)
}

// distrust keeps a connection only if there is no reserve.
func (b *borrower) distrust(m *member) {
	m.used = time.Time{}
	b.mu.Lock()
	if b.pool.life.Err() == nil && len(b.reserve) == 0 {
		b.reserve <- m
		m = nil
	}
	b.mu.Unlock()
	b.giveBack(m, true)
}

func (b *borrower) takeReserve() *member {
	select {
	case m := <-b.reserve:
		return m
	default:
		return nil
	}
}

// giveBack returns m, which may be nil, at once: otherwise the application's pool would open another.
func (b *borrower) giveBack(m *member, discard bool) {
	if m != nil {
		b.open.Add(-1)
		b.pool.release(m, discard)
	}
}

// close returns the reserve. The pool's life has ended.
func (b *borrower) close() {
	b.mu.Lock()
	defer b.mu.Unlock()
	go b.giveBack(b.takeReserve(), false)
}
