package mysql

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/interlock-go/lock/driver"
)

// The server may have ended a session long before a release finds that out, and granted its locks to
// others. Only the first answer to a release can report that loss. So if the connection breaks, the same
// call asks a new session whether the server still has the old one, and reports a loss if not. That
// report is false only if the session ended between the release and its answer, which leaves no trace.

// releasePatience is how long a release waits for its answer before it checks the session from outside.
const releasePatience = time.Second

// isRelease reports whether r releases a lock on the session that has it.
func (r request) isRelease() bool { return r.claim.Op == driver.Free && r.dead == nil }

// checkAtServer ends a silent session if a new connection finds that the server does not have it.
func (s *session) checkAtServer(st *store) {
	ctx, cancel := context.WithTimeout(st.life, requestTimeout)
	defer cancel()
	if known, err := st.knowsSession(ctx, s.mark); err == nil && !known {
		s.end(errEnded)
	}
}

// brokenClaims returns the claims of the releases and tries that have no answer because the session has
// ended. A server that has answered that it is read-only still had the session.
func (s *session) brokenClaims(requests []request) (broken []*driver.Claim) {
	if s.ctx.Err() == nil || errors.Is(context.Cause(s.ctx), errReadOnly) {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range requests {
		mayTryAgain := r.isTake() && !r.queue && !s.dialing
		if (r.isRelease() || mayTryAgain) && r.claim.State == driver.Unknown {
			broken = append(broken, r.claim)
		}
	}
	return broken
}

// releaseLock returns the expression that releases a named lock.
func releaseLock(name string) string { return "RELEASE_LOCK('" + name + "')" }

// releaseAnswer returns the answer to a Free. s.mu is held.
func (s *session) releaseAnswer(r request, value int64) driver.Answer {
	s.forget(r)
	if value == 1 {
		return driver.Answer{State: driver.Gone}
	}
	return driver.Answer{State: driver.Gone, Err: driver.ErrTaken}
}

// freeStray frees the locks that the last statement may have got for claims that have gone
// elsewhere.
func (s *session) freeStray() {
	s.mu.Lock()
	names := s.stray
	s.stray = nil
	s.mu.Unlock()
	for _, name := range names {
		if s.freed(name) != nil { // a claim has it again
			continue
		}
		if _, _, err := s.query(releaseLock(name)); err != nil {
			s.end(err) // or the next claim on this session would find it taken by itself
			return
		}
	}
}

// freeAfterSwitchover releases the locks of a session that has ended although its connection works.
// Until the switchover is complete, no new session could confirm that. The caller has the turn.
func (s *session) freeAfterSwitchover(cause error) {
	if !errors.Is(cause, errReadOnly) && !errors.Is(cause, errMoved) {
		return
	}
	releases := []string{"0"} // there may be no lock
	s.mu.Lock()
	for name := range s.locks {
		releases = append(releases, releaseLock(name))
	}
	s.mu.Unlock()
	ctx, cancel := context.WithTimeout(context.Background(), stallTimeout)
	defer cancel()
	_, err := s.conn.ExecContext(ctx, "DO "+strings.Join(releases, ", "))
	s.emptied.Store(err == nil)
}

// kill makes the server end a connection that we have lost.
func (s *session) kill(dead *session) {
	ctx, cancel := context.WithTimeout(s.ctx, s.timeout) // not less: a statement that is cut off ends the session
	defer cancel()
	_, _ = s.conn.ExecContext(ctx, "KILL IS_USED_LOCK('"+dead.mark+"')") // fails if the connection has ended meanwhile
}
