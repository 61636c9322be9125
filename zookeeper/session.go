package zookeeper

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-zookeeper/zk"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/storekit/sessionpool"
)

// session is a session at the servers, which locks and waiters share. It lasts until the
// servers end it, or nobody needs it. When trust in the session ends, by our clock, its
// locks are lost. But a waiter keeps its place for as long as the servers keep the
// session.
type session struct {
	sessionpool.Entry
	*client
	ttl  time.Duration // the timeout that the servers set
	pool *sessionPool  // nil if it is not for locks

	prunes atomic.Int32 // calls of prune that have not returned

	mu         sync.Mutex
	trust      trust
	locks      map[*claimState]driver.Instant // its locks; for released ones, the end of MinHold
	containers map[string]bool                // see pruneLater
	failed     bool                           // the locks know that the session has ended
}

// gone reports whether the session has ended, and its nodes with it.
func (s *session) gone() bool {
	why := s.err()
	return errors.Is(why, zk.ErrSessionExpired) || errors.Is(why, errSessionShortened)
}

// ended returns the error for a session that has ended.
func (s *session) ended() error { return fmt.Errorf("%w: %w", driver.ErrSessionEnded, s.err()) }

func (s *session) confirmed() driver.Instant {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.trust.from
}

// age returns the age of the last proof that the session is alive.
func (s *session) age() time.Duration { return driver.Now().Sub(s.confirmed()) }

// recordReply records an answer. quorum is set if a quorum of the servers had to agree on it.
func (s *session) recordReply(sent driver.Instant, l *serverConn, quorum bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.trust.useConn(l.since) {
		return
	}
	s.trust.answered(sent, driver.Now(), quorum)
	if quorum {
		s.trust.greeted(l.since)
	}
}

func (s *session) addLock(p *claimState) {
	s.mu.Lock()
	s.locks[p] = driver.Instant{}
	failed := s.failed
	s.mu.Unlock()
	if failed {
		p.lost(s.ended())
	}
}

// holds reports whether the session has locks, not only waiters.
func (s *session) holds() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.locks) > 0
}

func (s *session) removeLock(p *claimState) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.locks, p)
}

// connect creates a session with the timeout ttl, or the nearest that the servers allow.
// A server has minWait to answer, or more if it is far away, before another is
// asked. If ctx ends first, the session is kept for the next caller. Otherwise callers
// with short deadlines would never get one from distant servers.
func (st *store) connect(ctx context.Context, ttl, minWait time.Duration) (*session, error) {
	st.mu.Lock()
	c := st.pendingSession
	if c != nil && !c.isNew() {
		st.drop(c)
		c, st.pendingSession = nil, nil
	}
	if c != nil && c.requested == ttl {
		st.pendingSession = nil
	} else {
		c = st.newClient(ttl, minWait)
	}
	st.mu.Unlock()
	patient, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	// The shortest session of Open may expire at once, but it has told its timeout.
	if _, err := c.awaitConn(patient, false); err != nil && !errors.Is(c.err(), zk.ErrSessionExpired) {
		if patient.Err() == nil {
			st.drop(c)
			return nil, classifyError(err, st.o.Prefix)
		}
		st.mu.Lock()
		c, st.pendingSession = st.pendingSession, c
		st.mu.Unlock()
		if c != nil {
			st.drop(c)
		}
		return nil, fmt.Errorf("%w: create session: %w", driver.ErrUnavailable, err)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	// Creating a session needs a quorum, so trust begins with the request for it.
	return &session{
		client: c, ttl: c.timeout, locks: make(map[*claimState]driver.Instant),
		trust: trust{from: c.since, lag: 2 * st.o.Tick},
	}, nil
}

// open creates the session for a TTL.
func (st *store) open(ctx context.Context, pool *sessionPool, ttl time.Duration) (*session, error) {
	s, err := st.connect(ctx, ttl, min(max(ttl/6, 300*time.Millisecond), probeTimeout))
	if err != nil {
		return nil, err
	}
	if s.ttl != ttl {
		st.end(s)
		return nil, fmt.Errorf("%w: the servers granted a session timeout of %v for TTL %v: the TTL must be between their minSessionTimeout and maxSessionTimeout", driver.ErrUnsupported, s.ttl, ttl)
	}
	st.ensemble.pin.UseTTL(ttl)
	if st.ensemble.pin.ID() == noPrefix && !st.readOnly { // any empty ensemble would pass for this one
		_ = s.makePrefix(ctx) // a request that needs the prefix tries again
	}
	s.pool = pool
	st.lastTTL.Store(int64(ttl))
	st.bg.Go(s.keepAliveLoop)
	return s, nil
}

// probeTimeout is how long a server may take when no lock depends on the answer.
const probeTimeout = 2 * time.Second

// usable reports whether a new lock can use the session. If the session is not connected,
// usable waits for a connection.
func (st *store) usable(ctx context.Context, s *session, idle bool) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	l, err := s.awaitConn(ctx, false)
	if err == nil && (l.since.Sub(s.confirmed()) > 0 || !idle && s.age() >= s.ttl*2/3) {
		err = s.barrier(ctx) // proves that the session existed when the connection or a stall began
	}
	if s.err() != nil {
		return false, nil
	}
	if err != nil {
		return false, classifyError(err, st.o.Prefix)
	}
	// A new session is quicker than waiting until this one is confirmed.
	age := s.age()
	return age < s.ttl*2/3 && (!idle || age < maxIdleAge(s.ttl)), nil
}

// end ends a session that has no locks and no waiters.
func (st *store) end(s *session) {
	containers := s.takeContainers(false)
	s.sendDeletes(containers[:min(len(containers), pruneBatch)]) // more would delay Close
	st.drop(s.client)
}

// endAndWait is end, and waits a short time until the session's connection is closed.
func (st *store) endAndWait(ctx context.Context, s *session) {
	st.end(s)
	select {
	case <-s.done:
	case <-time.After(probeTimeout):
	case <-ctx.Done():
	}
}

// drop ends a session at the servers, in the background. Otherwise it would last until its
// timeout, which starts again whenever the servers restart.
func (st *store) drop(c *client) { st.bg.Go(func() { c.end(st.life) }) }

// failClaims reports the locks as lost because the session has ended.
func (s *session) failClaims() {
	s.mu.Lock()
	s.failed = true
	lost := slices.Collect(maps.Keys(s.locks))
	s.mu.Unlock()
	for _, p := range lost {
		p.lost(s.ended())
	}
}
