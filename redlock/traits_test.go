package redlock

import (
	"testing"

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
