package zookeeper

import (
	"testing"
	"time"

	"github.com/interlock-go/lock/driver"
)

// A follower that is cut off answers reads while the session moves to another server.
func TestTrust_ReadOnReplacedConnection_ProvesNothing(t *testing.T) {
	t.Parallel()
	start := driver.Now()
	s := &session{trust: trust{from: start, lag: time.Second}}
	old, next := &serverConn{since: start}, &serverConn{since: start.Add(time.Second)}
	for _, sent := range []time.Duration{2 * time.Second, 3 * time.Second} {
		s.recordReply(start.Add(sent), old, false)
		s.recordReply(start.Add(time.Hour), next, true)
		if got := s.confirmed().Sub(next.since); got != 0 {
			t.Errorf("trust begins %v after the new handshake", got)
		}
	}
}
