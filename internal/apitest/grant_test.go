package apitest

import (
	"context"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
)

func TestAcquire_FencedGrantWithoutToken_FailsAndFrees(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		f := newFake()
		l, _ := on(t, edited{f, func(c *driver.Claim) { c.Token = 0 }})
		_, err := l.Acquire(t.Context(), "n", lock.WithToken())
		wantErr(t, "Acquire", err, lock.ErrNoToken)
		wantFrees(t, f, 1)
	})
}

func TestTryAcquire_ConcurrentSlots_EachHasTheNumberFromTheStore(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		f := newFake()
		f.guarantees.Slots = true
		l, _ := on(t, edited{f, func(c *driver.Claim) {
			c.Slot = int(c.Token)
			time.Sleep(time.Millisecond)
		}})
		slots := make([]int, 3)
		var wg sync.WaitGroup
		for i := range slots {
			wg.Go(func() {
				h, err := l.TryAcquire(t.Context(), "n", lock.Slots(len(slots)))
				wantErr(t, "TryAcquire", err)
				slots[i] = h.Slot()
			})
		}
		wg.Wait()
		if slices.Sort(slots); !slices.Equal(slots, []int{0, 1, 2}) {
			t.Errorf("the holders have the slots %v", slots)
		}
	})
}

func TestAcquire_OldProofAfterAWaitOrWithNoRenew_HasTheFullTTL(t *testing.T) {
	for waits, opt := range []lock.Option{lock.NoRenew(), lock.TTL(lock.DefaultTTL)} {
		virtualtime.Test(t, func(t *testing.T) {
			f := newFake()
			f.acquire = func(_ context.Context, c *driver.Claim) error {
				if f.asked() <= waits {
					return &lock.HeldError{}
				}
				c.From = c.Sent.Add(-lock.DefaultTTL / 2)
				return nil
			}
			l, _ := on(t, f)
			if left := time.Until(must(t, l, opt).Deadline()); left < lock.DefaultTTL*9/10 {
				t.Errorf("after %d waits, trust lasts %v", waits, left)
			}
		})
	}
}

// lagging is a store that says whether a renewal would prove more than its grant.
type lagging struct {
	*fake
	more bool
}

func (s lagging) CanProveMore(*driver.Claim) bool { return s.more }

func TestAcquire_OldProofAfterAWait_IsRenewedOnlyIfThatProvesMore(t *testing.T) {
	for want, more := range []bool{false, true} {
		virtualtime.Test(t, func(t *testing.T) {
			f := newFake()
			f.acquire = func(_ context.Context, c *driver.Claim) error {
				if f.asked() == 1 {
					return &lock.HeldError{}
				}
				c.From = c.Sent.Add(-lock.DefaultTTL / 6)
				return nil
			}
			l, _ := on(t, lagging{f, more})
			must(t, l)
			if got := len(f.renewals); got != want {
				t.Errorf("a renewal proves more: %t; got %d renewals, want %d", more, got, want)
			}
		})
	}
}

func TestMaxHold_SlowGrant_CountsFromTheReplyAsMinHoldDoes(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		f := newFake()
		f.acquire = func(context.Context, *driver.Claim) error { time.Sleep(time.Second); return nil }
		l, _ := on(t, f)
		h := must(t, l, lock.MinHold(5*time.Second), lock.MaxHold(5*time.Second))
		left := time.Until(h.Deadline())
		wantErr(t, "Release", h.Release(t.Context()))
		if left != 5*time.Second || !slices.Equal(f.renewals, []time.Duration{5 * time.Second}) {
			t.Errorf("MaxHold ends in %v and MinHold in %v, want 5s", left, f.renewals)
		}
	})
}

func TestTryAcquire_NegativeToken_Fails(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		l, _ := on(t, edited{newFake(), func(c *driver.Claim) { c.Token = -1 }})
		_, err := l.TryAcquire(t.Context(), "n")
		wantErr(t, "TryAcquire", err, lock.ErrNoToken)
	})
}
