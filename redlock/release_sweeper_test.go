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

func TestSweeper_OverlapsRequestsToADistantServer(t *testing.T) {
	t.Parallel()
	ss := start(t, 1, testserver.RedisOptions{})
	s := openStore(t, urlOf(ss.addrs(), "quarantine=off")).(*store)
	w := s.nodes[0].sweeper
	w.rtt.Observe(distantRTT)
	ended := func(name string) *claimState {
		c := expect.NewClaim(s, name)
		c.TTL = time.Minute
		must(t, c.Take(t.Context()))
		state := s.stateOf(&c.Claim)
		state.end()
		return state
	}
	slow, other := ended("slow"), ended("other")
	w.running++ // the test makes a request for slow, which gets no answer yet
	w.put([]*claimState{slow})
	batch, _ := w.next(nil)

	w.add(slow, other)
	within(t, 30*time.Second, "the other claim is freed", func() bool { return !other.needsRelease(0) })
	if !slow.needsRelease(0) {
		t.Error("a claim was in two requests at once")
	}
	if w.complete(batch, batch) {
		w.run()
	}
	within(t, 30*time.Second, "the failed request is repeated", func() bool { return !slow.needsRelease(0) })
	within(t, 30*time.Second, "the sweeper ends", func() bool {
		w.mu.Lock()
		defer w.mu.Unlock()
		return w.running == 0
	})
}

func TestRelease_RepeatsOnlyWhileALostRequestMayArrive(t *testing.T) {
	t.Parallel()
	ss := start(t, 1, testserver.RedisOptions{})
	s := openStore(t, urlOf(ss.addrs(), "quarantine=off")).(*store)
	for name, c := range map[string]struct {
		deadline int64
		repeats  int
	}{
		"no lost request": {0, 0},
		"past deadline":   {time.Now().Add(-time.Hour).UnixMilli(), 0},
		"future deadline": {time.Now().Add(time.Hour).UnixMilli(), 1},
	} {
		claim := expect.NewClaim(s, name)
		claim.TTL = time.Minute
		must(t, claim.Take(expect.Context(t)))
		state := s.stateOf(&claim.Claim)
		state.mu.Lock()
		state.nodes[0].lateUntil = c.deadline
		state.mu.Unlock()
		state.end()
		if again := s.nodes[0].release(expect.Context(t), []*claimState{state}); len(again) != c.repeats {
			t.Errorf("%s: %d releases are repeated, want %d", name, len(again), c.repeats)
		}
		must(t, state.freeAnswer().Err)
	}
}

func TestRelease_DoesNotReadTheClock(t *testing.T) {
	t.Parallel()
	ss := start(t, 1, testserver.RedisOptions{})
	s := openStore(t, urlOf(ss.addrs(), "quarantine=off")).(*store)
	claim := expect.NewClaim(s, "n")
	claim.TTL = time.Minute
	must(t, claim.Take(expect.Context(t)))
	state := s.stateOf(&claim.Claim)
	answers, clock, err := s.nodes[0].exec(expect.Context(t), noGrants, []operation{{opFree, &state.keys, &state.id, new(int64(1))}})
	must(t, err)
	if len(answers) != 1 || answers[0] != int64(1) || clock != 0 {
		t.Errorf("got %v at %v, want [1] without a time", answers, clock)
	}
}
