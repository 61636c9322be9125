package leader

import (
	"testing"
	"time"
)

func TestPeerCount_OutageDuringJoin_WaitsForPeers(t *testing.T) {
	c, now := peerCount{n: 4, seen: 4}, time.Now()
	c.observe(5, now)
	c.interrupted = true
	if c.observe(1, now.Add(time.Minute)) {
		t.Error("the first process that is back takes all names")
	}
}

func TestPeerCount_NumberNeverSettles_IsAccepted(t *testing.T) {
	for name, c := range map[string]peerCount{"start": {}, "growth": {n: 2, seen: 2}, "outage": {n: 2, seen: 2, interrupted: true}} {
		began := time.Now()
		for i := 0; !c.observe(3+i%2, began.Add(time.Duration(i)*recountInterval)); i++ {
			if c.seenAt.Sub(began) >= reconnectTimeout {
				t.Fatalf("%s: no count after %v", name, reconnectTimeout)
			}
		}
	}
}
