// Package backoff computes the delays between retries, with jitter so that clients do not
// retry in step.
package backoff

import (
	"context"
	"math/rand/v2"
	"time"
)

// Exponential is a delay that doubles from Min to Max.
type Exponential struct {
	Min, Max time.Duration

	limit time.Duration
}

// Next doubles the limit, and returns a random delay between half the limit and the limit.
func (b *Exponential) Next() time.Duration {
	limit := b.NextLimit()
	return limit/2 + Jitter(limit/2)
}

// NextLimit is Next without jitter.
func (b *Exponential) NextLimit() time.Duration {
	b.limit = min(max(2*b.limit, b.Min), b.Max)
	return b.limit
}

// Started reports whether Next was called since the last Reset.
func (b *Exponential) Started() bool { return b.limit > 0 }

// Reset makes the next limit Min again.
func (b *Exponential) Reset() { b.limit = 0 }

// Sleep waits for d, and returns false if ctx ends first.
func Sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}

// Source returns a random time from 0 to below d, which is positive. The simulator replaces
// it, so that the same seed gives the same delays.
var Source = rand.N[time.Duration]

// Jitter returns a random time from 0 to below d, and 0 if d is not positive.
func Jitter(d time.Duration) time.Duration {
	if d <= 0 {
		return 0
	}
	return Source(d)
}
