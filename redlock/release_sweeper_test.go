package redlock

import (
	"testing"
	"time"

	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// Close stops the store after closeTimeout, which may be before it has closed the sweepers.
func TestSweeper_EndsWhenTheStoreStops(t *testing.T) {
	t.Parallel()
	ss := start(t, 1, testserver.RedisOptions{})
	s := openStore(t, urlOf(ss.addrs(), "quarantine=off")).(*store)
	c := expect.NewClaim(s, "n")
	c.TTL = 30 * time.Second
	must(t, c.Take(t.Context()))
	must(t, ss[0].Kill())
	s.stop()
	state, sweeper := s.stateOf(&c.Claim), s.nodes[0].sweeper
	state.end()
	sweeper.add(state)
	ended := make(chan struct{})
	go func() {
		sweeper.done.Wait()
		close(ended)
	}()
	select {
	case <-ended:
	case <-time.After(10 * time.Second):
		t.Error("the sweeper still repeats requests that can only fail")
	}
}
