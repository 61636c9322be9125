package file

import (
	"context"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/storekit/slot"
)

// Bounds of the TTL. Locks do not expire here: the holder only checks its file every
// third of the TTL.
const (
	minTTL = 100 * time.Millisecond
	maxTTL = 720 * time.Hour
)

// store takes locks in one directory.
type store struct {
	dir     string
	prefix  string
	fencing driver.Fencing
	now     func() time.Time // the wall clock, which tests replace
	waiters waiters
	tokens  tokenQueue
	slots   slot.Numbered
}

// Traits implements [driver.Store].
func (s *store) Traits() driver.Traits {
	return driver.Traits{Guarantees: driver.Guarantees{
		Backend:       "file",
		Fencing:       s.fencing,
		Ends:          driver.EndsProcess,
		MinTTL:        minTTL,
		MaxTTL:        maxTTL,
		Shared:        true,
		Slots:         true,
		NumberedSlots: true,
		Extend:        true, // the TTL is not stored
		Records:       true,
		Survives:      driver.FaultClock,
	}}
}

// Close ends the waiters' watch. Locks that are still held, because their work still
// runs, are freed when the process ends.
func (s *store) Close() error { return s.waiters.close() }

// Do implements [driver.Store]. The Data of a claim is its claimState if it has the lock, or
// its waiter if it waits.
func (s *store) Do(ctx context.Context, claims []*driver.Claim) {
	if s.slots.Do(ctx, s, claims) {
		return
	}
	c := claims[0]
	switch c.Op {
	case driver.Take:
		s.acquire(ctx, c)
	case driver.Renew:
		c.Answer = c.Data.(*claimState).renew()
	case driver.Free:
		s.release(c)
	}
}
