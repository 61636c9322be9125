package zookeeper

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/storekit/sessionpool"
	"github.com/interlock-go/lock/internal/storekit/warmup"
	"github.com/interlock-go/lock/zookeeper/internal/zkclient"
)

// session is a session at the servers, which locks and waiters share. It lasts until the
// servers end it, or nobody needs it. When trust in the session ends, by our clock, its
// locks are lost. But a waiter keeps its place for as long as the servers keep the
// session.
type session struct {
	sessionpool.Entry
	*zkclient.Session
	st   *store
	ttl  time.Duration // the timeout that the servers set
	pool *sessionPool  // nil if it is not for locks

	prunes atomic.Int32 // calls of prune that have not returned

	mu          sync.Mutex
	locks       map[*claimState]driver.Instant // its locks; for released ones, the end of MinHold
	containers  map[string]bool                // see pruneLater
	leadingRuns map[string]readerRun           // by queue: see joinAsReader
	failed      bool                           // the locks know that the session has ended
}

// ended returns the error for a session that has ended.
func (s *session) ended() error { return fmt.Errorf("%w: %w", driver.ErrSessionEnded, s.Err()) }

// age returns the age of the last proof that the session is alive.
func (s *session) age() time.Duration { return driver.Now().Sub(s.ConfirmedAt()) }

func (s *session) addLock(cs *claimState) {
	s.st.client.Pin().Hold(cs, s.ttl, cs.lost)
	s.mu.Lock()
	s.locks[cs] = driver.Instant{}
	failed := s.failed
	s.mu.Unlock()
	if failed {
		cs.lost(s.ended())
	}
}

// holds reports whether the session has locks, not only waiters.
func (s *session) holds() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.locks) > 0
}

func (s *session) removeLock(cs *claimState) {
	s.st.client.Pin().Release(cs)
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.locks, cs)
}

func (st *store) newSession(s *zkclient.Session) *session {
	return &session{Session: s, st: st, ttl: s.Timeout(), locks: make(map[*claimState]driver.Instant)}
}

// connect creates a session outside the pools: see [zkclient.Client.Connect].
func (st *store) connect(ctx context.Context, ttl, minReplyTimeout time.Duration) (*session, error) {
	s, err := st.client.Connect(ctx, ttl, minReplyTimeout)
	if err != nil {
		return nil, err
	}
	return st.newSession(s), nil
}

// warmUp leaves the session for the Locker's default TTL ready. Those of discover have other timeouts.
func (st *store) warmUp(ctx context.Context) {
	ttl := warmup.TTL(ctx, st.minTTL, st.maxTTL)
	if ttl == 0 {
		return
	}
	timeout := zkclient.ProbeTimeout
	if deadline, ok := ctx.Deadline(); ok { // Open must not fail for this
		timeout = min(timeout, time.Until(deadline)/2)
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	s, err := st.pool.Enter(ctx, ttl)
	if err != nil {
		return // the first lock tries again
	}
	st.fresh.Store(s)
	st.pool.Leave(s)
	time.AfterFunc(zkclient.MaxIdleAge(ttl), st.retireFresh) // by then usable would replace it
}

// retireFresh gives up the connection of warmUp, unless it has been used.
func (st *store) retireFresh() {
	if s := st.fresh.Swap(nil); s != nil {
		st.pool.Retire(s)
	}
}

// open creates the session for a TTL.
func (st *store) open(ctx context.Context, pool *sessionPool, ttl time.Duration) (*session, error) {
	st.BeginDial()
	defer st.EndDial()
	st.retireFresh()
	s, err := st.connect(ctx, ttl, min(max(ttl/6, 300*time.Millisecond), zkclient.ProbeTimeout))
	if err != nil {
		return nil, err
	}
	if s.ttl != ttl {
		st.end(s)
		return nil, fmt.Errorf("%w: the servers granted a session timeout of %v for TTL %v: use %v, or give every server a minSessionTimeout and maxSessionTimeout that allow it", driver.ErrUnsupported, s.ttl, ttl, s.ttl)
	}
	if st.client.LacksPrefix() && !st.readOnly {
		_ = s.makePrefix(ctx) // a request that needs the prefix tries again
	}
	s.pool = pool
	st.lastTTL.Store(int64(ttl))
	st.client.Go(s.keepAliveLoop)
	return s, nil
}

// usable reports whether a new lock can use the session. If the session is not connected,
// usable waits for a connection.
func (st *store) usable(ctx context.Context, s *session, idle bool) (bool, error) {
	st.fresh.CompareAndSwap(s, nil)
	connectedAt, err := s.AwaitConnected(ctx)
	reconnected := connectedAt.Sub(s.ConfirmedAt()) > 0
	proofIsOld := !idle && s.age() >= s.ttl*2/3
	if err == nil && (reconnected || proofIsOld) {
		ctx, cancel := context.WithTimeout(ctx, zkclient.RequestTimeout)
		defer cancel()
		err = s.barrier(ctx) // proves that the session existed when the connection or a stall began
		if err == nil && idle {
			st.client.Repin(ctx)
		}
	}
	if s.Err() != nil {
		return false, nil
	}
	if err != nil {
		return false, zkclient.Classify(err, st.o.Prefix)
	}
	// A new session is quicker than waiting until this one is confirmed.
	age := s.age()
	return age < s.ttl*2/3 && (!idle || age < zkclient.MaxIdleAge(s.ttl)), nil
}

// end ends a session that has no locks and no waiters.
func (st *store) end(s *session) {
	containers := s.takeContainers(false)
	s.SendDeletes(containers[:min(len(containers), pruneBatch)]) // more would delay Close
	s.End()
}

// failClaims reports the locks as lost because the session has ended.
func (s *session) failClaims() {
	s.mu.Lock()
	s.failed = true
	lost := slices.Collect(maps.Keys(s.locks))
	s.mu.Unlock()
	for _, cs := range lost {
		cs.lost(s.ended())
	}
}
