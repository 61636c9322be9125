package mysql

import (
	"context"
	"errors"
	"strings"

	"github.com/interlock-go/lock/driver"
)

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
