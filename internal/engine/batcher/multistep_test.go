package batcher_test

import (
	"context"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/engine/batcher"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
)

// scanning takes five round trips for a call with a claim for a slot.
type scanning struct{ distant }

func (*scanning) IsMultiStep(c *driver.Claim) bool { return c.Others > 0 }

func (s *scanning) Do(ctx context.Context, claims []*driver.Claim) {
	if slices.ContainsFunc(claims, s.IsMultiStep) {
		time.Sleep(4 * s.rtt)
	}
	s.distant.Do(ctx, claims)
}

func TestDo_MultiStepClaimsDelayNoOthers(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		s := &scanning{distant{rtt: 20 * time.Millisecond}}
		b := batcher.New(t.Context(), s, driver.Traits{Batch: 256}, batcher.Limit{Calls: 1, WithSlow: 64}, func(any) {})
		var slots sync.WaitGroup
		defer slots.Wait()
		for range 32 {
			slots.Go(func() {
				for range 20 {
					if err := b.Do(t.Context(), t.Context(), &batcher.Request{Claim: driver.Claim{Name: "slots", Others: 3}, Timeout: time.Minute}); err != nil {
						t.Error(err)
					}
				}
			})
		}
		if got := meanRoundTrips(t, &s.distant, b, 10); got > 1.2 {
			t.Errorf("beside a busy semaphore, a claim takes %.2f round trips", got)
		}
	})
}
