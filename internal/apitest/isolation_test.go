package apitest

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
)

// blocking is a store on which a call with a blocked name answers nothing until its timeout.
type blocking struct {
	*fake
	blocked atomic.Pointer[string] // a prefix of names
}

func newBlocking(batch int) *blocking {
	s := &blocking{fake: newFake()}
	s.batch = batch
	return s
}

func (s *blocking) Do(ctx context.Context, claims []*driver.Claim) {
	if p := s.blocked.Load(); p != nil && slices.ContainsFunc(claims, func(c *driver.Claim) bool { return strings.HasPrefix(c.Name, *p) }) {
		<-ctx.Done()
		return
	}
	time.Sleep(time.Millisecond)
	s.fake.Do(ctx, claims)
}

func holdMany(t *testing.T, l lock.Locker, prefix string, n int) []*lock.Handle {
	t.Helper()
	hs := make([]*lock.Handle, n)
	for i := range hs {
		h, err := l.TryAcquire(t.Context(), fmt.Sprint(prefix, i))
		if err != nil {
			t.Fatal(err)
		}
		hs[i] = h
	}
	return hs
}

func countLost(hs []*lock.Handle) (lost int) {
	for _, h := range hs {
		if h.Err() != nil {
			lost++
		}
	}
	return lost
}

func TestRenew_OneNameBlocksItsBatch(t *testing.T) {
	for _, ttl := range []time.Duration{3 * time.Second, lock.DefaultTTL} {
		for _, n := range []int{1, 10, 50, 300} {
			virtualtime.Test(t, func(t *testing.T) {
				s := newBlocking(256)
				l, _ := on(t, s, lock.TTL(ttl))
				blocked, others := holdMany(t, l, "blocked", 1), holdMany(t, l, "other", n)
				s.blocked.Store(new("blocked"))
				least := ttl
				for range 60 {
					time.Sleep(ttl / 30)
					for _, h := range others {
						least = min(least, time.Until(h.Deadline()))
					}
				}
				if lost := countLost(others); lost > 0 || least < ttl/5 || countLost(blocked) != 1 {
					t.Errorf("TTL %v: %d of %d other locks were lost, one had only %v left, and the blocked one has %v", ttl, lost, n, least, blocked[0].Err())
				}
				s.blocked.Store(nil)
			})
		}
	}
}

// oneCall is a fake that takes one slow call at a time, so that requests queue for a batch.
type oneCall struct {
	*fake
	onBatch func([]*driver.Claim)
}

func (s oneCall) Traits() driver.Traits {
	return driver.Traits{Guarantees: s.guarantees, Batch: 100, Calls: 1}
}

func (s oneCall) Do(ctx context.Context, claims []*driver.Claim) {
	s.onBatch(claims)
	time.Sleep(10 * time.Millisecond)
	s.fake.Do(ctx, claims)
}

func TestRenew_TakesAreQueued_SharesNoBatchWithThem(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		l, _ := on(t, oneCall{newFake(), func(batch []*driver.Claim) {
			for _, c := range batch {
				if (c.Op == driver.Renew) != (batch[0].Op == driver.Renew) {
					t.Errorf("a batch mixes the operations %d and %d", batch[0].Op, c.Op)
				}
			}
		}})
		h := must(t, l, lock.TTL(time.Second))
		for i := range 200 {
			time.AfterFunc(time.Duration(i)*3*time.Millisecond, func() { l.TryAcquire(t.Context(), fmt.Sprint(i)) })
		}
		time.Sleep(400 * time.Millisecond) // past the first renewal
		wantErr(t, "Confirm", h.Confirm(t.Context()))
		time.Sleep(time.Second)
	})
}
