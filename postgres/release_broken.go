package postgres

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/backoff"
	"github.com/interlock-go/lock/postgres/internal/pgconnect"
	"github.com/interlock-go/lock/postgres/internal/pgerr"
	"github.com/interlock-go/lock/postgres/internal/pgserver"
	"github.com/interlock-go/lock/postgres/internal/pgsession"
)

// The locks of a broken session are released by terminating its backend.
//
// The server may have ended a session long before a release finds that out, and granted its locks to
// others. So a release without an answer reports a loss if another connection finds that the session's
// backend is gone. That report is false only if the backend ended between the release and its answer,
// which leaves no trace at the server.
//
// Closing the connection ends the backend too. So a silent session stays open until its releases
// have looked for the backend.

// terminateWait is how long a call waits until the server has freed the locks of a broken session.
const terminateWait = 500 * time.Millisecond

var errBackendGone = errors.New("the server no longer has the session")

// failClaims answers claims whose session has ended. It waits up to terminateWait for the server to
// free the session's locks. The answer is Gone only in sessionFreed, and Unknown before.
func (s *session) failClaims(ctx context.Context, claims []*driver.Claim) {
	limit := time.NewTimer(terminateWait)
	defer limit.Stop()
	select {
	case <-s.terminated:
	case <-ctx.Done():
	case <-limit.C:
	}
	if slices.ContainsFunc(claims, isRelease) { // it can report a loss only now, so it waits for a slow login too
		select {
		case <-s.terminated:
		case <-s.lingering:
		case <-ctx.Done():
		}
	}
	for _, c := range claims {
		cs := c.Data.(*claimState)
		s.Mu.Lock()
		locksFreed := s.state == sessionFreed
		lost := cs.wasLost()
		s.Mu.Unlock()
		switch {
		case !locksFreed:
			c.Answer = driver.Answer{Err: fmt.Errorf("%w: %w", driver.ErrUnavailable, s.Err())}
			continue
		case c.Op == driver.Take:
			c.Answer = driver.Answer{State: driver.Gone, Err: fmt.Errorf("%w: %w", driver.ErrUnavailable, s.Err())}
			c.Data = nil
		case lost:
			c.Answer = driver.Answer{State: driver.Gone, Err: fmt.Errorf("%w: %w", driver.ErrSessionEnded, s.Err())}
		default: // as far as is known, the claim held the lock until its release
			c.Answer = driver.Answer{State: driver.Gone}
		}
		cs.detach()
	}
}

func isRelease(c *driver.Claim) bool { return c.Op == driver.Free }

// finishReleases ends a call that s.releasing counts. If the session is silent, it ends the session
// where it can, and then answers the releases again.
func (s *session) finishReleases(ctx context.Context, claims []*driver.Claim) {
	unanswered := s.uncheckedReleases(claims)
	if len(unanswered) > 0 {
		s.checkBackend(ctx)
	}
	s.releasing.Add(-1)
	s.StopIfSilent()
	if len(unanswered) > 0 && s.Err() != nil {
		s.failClaims(ctx, unanswered)
	}
}

// uncheckedReleases returns the releases that a silent session has not answered. It returns each only
// once, because the engine ignores a loss that a repeated release reports.
func (s *session) uncheckedReleases(claims []*driver.Claim) (unanswered []*driver.Claim) {
	s.Mu.Lock()
	defer s.Mu.Unlock()
	if s.Err() != nil || !s.IsSilent() {
		return nil
	}
	for _, c := range claims {
		if !isRelease(c) || c.State != driver.Unknown {
			continue
		}
		if cs := c.Data.(*claimState); !cs.checked {
			cs.checked = true
			unanswered = append(unanswered, c)
		}
	}
	return unanswered
}

// checkBackend ends the session if a primary reports that its backend and its locks are gone. Without an
// answer it changes nothing.
func (s *session) checkBackend(ctx context.Context) {
	s.Mu.Lock()
	keys := array(slices.Collect(maps.Keys(s.locks))...)
	s.Mu.Unlock()
	_ = s.st.withQuerier(ctx, s.TTL, func(c pgserver.Querier) error {
		rows, err := c.Query(ctx, fmt.Sprintf(findBackend, s.LivenessKey, s.Server.PID, keys))
		if err == nil && len(rows) > 0 && rows[0][0] == "0" {
			s.Stop(errBackendGone)
		}
		return err
	})
}

// wasLost reports whether the claim's lock may have ended before its release began. That is not so if
// the client has ended the backend, since OnEnd tells the holders first. The session is in
// sessionFreed, and s.Mu is held.
func (cs *claimState) wasLost() bool {
	s := cs.s
	closedWhileSilent := errors.Is(s.Err(), pgerr.ErrTimeout)
	refusedByLiveBackend := errors.Is(s.Err(), pgsession.ErrReadOnly)
	endedByClient := s.foundAlive || closedWhileSilent || refusedByLiveBackend
	return cs.hasLock() && !endedByClient
}

// termination frees the locks of a broken session, which could otherwise outlive it. If Pgpool-II would
// fail over at the backend's termination, it only waits until the server has freed them.
type termination struct {
	dead  *session
	keys  string           // the SQL array of its locks
	proxy *pgserver.Pgpool // nil until there has been a backend to terminate
}

// terminateBackend moves an ended session to sessionFreed once a primary reports that its locks are
// freed, or once its TTL and one more second have passed. It gives up at Close.
func (s *session) terminateBackend(keys string) {
	defer close(s.terminated)
	t := &termination{dead: s, keys: keys}
	retry := backoff.Exponential{Min: 10 * time.Millisecond, Max: time.Second}
	expiry := driver.Now().Add(s.TTL + time.Second)
	for first := true; !expiry.Reached(driver.Now()); first = false {
		if freed, err := t.try(); err == nil && freed {
			break
		}
		if first {
			close(s.lingering)
		}
		select {
		case <-time.After(retry.Next()):
		case <-s.st.life.Done():
			return
		}
	}
	s.setState(sessionFreed)
}

// try chooses the server for tryOn. During a switchover no server may accept a new session, while
// the former primary still answers. The former primary is asked first only if it has just answered.
func (t *termination) try() (freed bool, err error) {
	if errors.Is(t.dead.Err(), pgsession.ErrReadOnly) {
		freed, err = t.tryFormerServer()
		if err == nil {
			return freed, nil
		}
	}
	freed, err = t.tryCurrentServer()
	if err != nil && errors.Is(t.dead.Err(), pgsession.ErrMoved) {
		return t.tryFormerServer()
	}
	return freed, err
}

// tryFormerServer asks at the session's own address, even if that server has become read-only or the
// host name no longer resolves to it.
func (t *termination) tryFormerServer() (freed bool, err error) {
	ctx, cancel := context.WithTimeout(t.dead.st.life, requestTimeout)
	defer cancel()
	o := pgconnect.QueryOptions()
	o.FormerAddr = t.dead.Addr
	o.Validate = func(ctx context.Context, c pgconnect.Candidate) error {
		_, err := pgserver.PrimaryID(ctx, c.Conn, "") // a standby never reports the locks as freed
		return err
	}
	c, err := t.dead.st.connector.ConnectInOrder(ctx, o)
	if err != nil {
		return false, err
	}
	defer pgconnect.Close(c)
	return t.tryOn(ctx, pgserver.Plain(c))
}

// tryCurrentServer asks the server that new connections reach.
func (t *termination) tryCurrentServer() (freed bool, err error) {
	st := t.dead.st
	timeout := pgconnect.MaxLogin // the only server may be slow, and its silence ends a login sooner
	if len(st.connector.Addrs()) > 1 {
		timeout = requestTimeout
	}
	ctx, cancel := context.WithTimeout(st.life, timeout)
	defer cancel()
	err = st.withQuerier(ctx, t.dead.TTL, func(c pgserver.Querier) error {
		ctx, cancel := context.WithTimeout(ctx, requestTimeout)
		defer cancel()
		freed, err = t.tryOn(ctx, c)
		return err
	})
	return freed, err
}

// withQuerier runs do on a session with that TTL. If none is ready it uses a connection of its own,
// since a new session may be refused.
func (st *store) withQuerier(ctx context.Context, ttl time.Duration, do func(pgserver.Querier) error) error {
	if s := st.pool.ready(ttl); s != nil {
		defer st.pool.leave(s)
		return do(s)
	}
	return st.connector.WithConn(ctx, func(c *pgconn.PgConn) error { return do(pgserver.Plain(c)) })
}

// tryOn reports whether the dead session's locks are freed. If a backend still holds the session's
// liveness key, tryOn terminates that backend, unless Pgpool-II would fail over.
func (t *termination) tryOn(ctx context.Context, c pgserver.Querier) (freed bool, err error) {
	rows, err := c.Query(ctx, fmt.Sprintf(findBackend, t.dead.LivenessKey, t.dead.Server.PID, t.keys))
	if err != nil || len(rows) == 0 {
		return false, err
	}
	pid, err := strconv.Atoi(rows[0][1])
	if pid == 0 {
		return rows[0][0] == "0", err
	}
	t.dead.Mu.Lock()
	t.dead.foundAlive = true
	t.dead.Mu.Unlock()
	if t.proxy == nil {
		proxy, err := pgserver.DetectPgpool(ctx, c)
		if err != nil {
			return false, err
		}
		t.proxy = &proxy
	}
	if !t.proxy.FailsOver {
		_, err = c.Query(ctx, fmt.Sprintf("SELECT %[3]s"+withLivenessKey+" AND pid = %[2]d", t.dead.LivenessKey, pid, pgserver.TerminateSQL(pid)))
	}
	return false, err
}

const (
	// withLivenessKey finds a session. Behind a pooler another client may use its process by now, but
	// then the liveness key is gone.
	withLivenessKey = ` FROM pg_locks
		WHERE locktype = 'advisory' AND mode = 'ExclusiveLock' AND objsubid = 2 AND classid::bigint << 31 | objid::bigint = %[1]d`

	// findBackend takes a session's liveness key, process and locks. It returns how many locks remain,
	// and the process that holds the key, or 0. A standby does not know the locks of its primary, so
	// its count is never 0.
	//
	// A closing session frees its liveness key first. So the count includes the locks that its process
	// still holds, unless that process holds another session's liveness key.
	findBackend = `SELECT count(*) + pg_is_in_recovery()::int + (
		SELECT CASE WHEN bool_or(objsubid = 2 AND mode = 'ExclusiveLock') THEN 0
			ELSE count(*) FILTER (WHERE objsubid = 1 AND (classid::bigint << 32 | objid::bigint) IN (SELECT unnest('%[3]s'::bigint[]))) END
		FROM pg_locks WHERE locktype = 'advisory' AND pid = %[2]s), coalesce(min(pid), 0)` + withLivenessKey
)
