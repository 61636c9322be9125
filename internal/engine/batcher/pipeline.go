package batcher

import (
	"runtime"
	"time"
)

const (
	// A Pipelined store gets Limit.Calls concurrent calls for each callSpacing of its round-trip time.
	callSpacing = 500 * time.Microsecond
	// idleYields is how often gather yields without a new request before it gives up.
	idleYields = 32
	// releaseShare is n if 1/n of the waiting releases may be under way. Release and Close wait for
	// a few seconds only, however many locks there are.
	releaseShare = 2
)

// canPipeline reports whether a call may begin beyond Limit.Calls. The shortest recent call is taken
// as the network's round-trip time, since longer calls also waited at the server. Unless many releases
// wait, the claims in flight exceed Limit.Calls full batches by at most one batch. b.mu is held.
func (b *lane) canPipeline() bool {
	if b.pipelined == nil || len(b.inFlight) >= b.limit.Calls*int(b.rtt.Min()/callSpacing) {
		return false
	}
	if len(b.inFlight) >= b.pipelined.MaxCalls(b.server) {
		return false
	}
	claims := 0
	for _, c := range b.inFlight {
		claims += len(c.requests)
	}
	return claims < max(b.limit.Calls*b.waiting.size[levelFull], b.waiting.urgent[levelFull].len/releaseShare)
}

// gather waits a moment for more requests, until b.sent reaches enough, and returns the next call or
// nil. So the callers of a batch share a call again: otherwise each of the first to return would
// take a call, and the rest would wait a round trip. It yields instead of sleeping, because a timer
// takes a millisecond. The caller has incremented b.gathering.
func (b *lane) gather(enough int64) *call {
	deadline := time.Now().Add(b.rtt.Min() / 4)
	seen := b.sent.Load()
	for idle := 0; idle < idleYields; idle++ {
		runtime.Gosched()
		sent := b.sent.Load()
		if sent >= enough || time.Now().After(deadline) {
			break
		}
		if sent != seen {
			seen = sent
			idle = 0
		}
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.gathering--
	return b.nextCall()
}
