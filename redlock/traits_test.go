package redlock

import (
	"testing"
	"time"

	"github.com/interlock-go/lock/driver"
)

func TestTraits_FewerThanThreeServers_SurviveNoFault(t *testing.T) {
	for servers, want := range map[int]driver.Faults{1: 0, 2: 0, 3: driver.FaultServer | driver.FaultPartition} {
		s := &store{nodes: make([]*node, servers), quorum: servers/2 + 1}
		if got := s.Traits().Survives; got != want {
			t.Errorf("locks on %d servers survive %v, want %v", servers, got, want)
		}
	}
}

// A lock with a longer TTL could outlast the quarantine of a server that has forgotten it.
func TestTraits_MaxTTL_IsTheLengthOfTheQuarantine(t *testing.T) {
	s := &store{o: Options{MaxTTL: time.Second}}
	if got := s.Traits().MaxTTL; got != time.Second {
		t.Errorf("got %v, want 1s", got)
	}
}
