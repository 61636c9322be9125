package slot_test

import (
	"context"
	"slices"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/ulid"
	"github.com/interlock-go/lock/internal/storekit/slot"
	"github.com/interlock-go/lock/internal/stores/memstore"
)

// countingStore counts its calls, and fails the test for one that package lock would not make.
type countingStore struct {
	*memstore.Store
	t     *testing.T
	calls atomic.Int64
}

const countingBatch = 100

func (s *countingStore) Traits() driver.Traits {
	t := s.Store.Traits()
	t.Batch = countingBatch
	return t
}

func (s *countingStore) Do(ctx context.Context, claims []*driver.Claim) {
	s.calls.Add(1)
	isRenewal := func(c *driver.Claim) bool { return c.Op == driver.Renew }
	if len(claims) > countingBatch {
		s.t.Errorf("a call has %d claims, want at most %d", len(claims), countingBatch)
	}
	for i, c := range claims {
		if isRenewal(c) != isRenewal(claims[0]) {
			s.t.Error("a call mixes renewals with other requests")
		}
		s.Store.Do(ctx, claims[i:i+1])
	}
}

func TestDo_BatchSharesCalls(t *testing.T) {
	t.Parallel()
	var slots slot.Numbered
	s := &countingStore{Store: memstore.New(), t: t}
	newClaims := func() []*driver.Claim {
		claims := make([]*driver.Claim, countingBatch)
		for i := range claims {
			claims[i] = &driver.Claim{Name: strconv.Itoa(i), ID: ulid.New(), TTL: time.Hour, Others: 1, Lost: func(error) {}}
		}
		return claims
	}
	do := func(what string, claims []*driver.Claim, op driver.Op, want driver.State, wantCalls int64) {
		t.Helper()
		for _, c := range claims {
			c.Op, c.Answer = op, driver.Answer{}
		}
		slots.Do(t.Context(), s, claims)
		if i := slices.IndexFunc(claims, func(c *driver.Claim) bool { return c.State != want }); i >= 0 {
			t.Fatalf("%s: claim %d has the answer %+v, want state %d", what, i, claims[i].Answer, want)
		}
		if calls := s.calls.Swap(0); calls != wantCalls {
			t.Errorf("%s: %d calls, want %d", what, calls, wantCalls)
		}
	}
	first, second, waiters := newClaims(), newClaims(), newClaims()
	do("a number, then the guard", first[:50], driver.Take, driver.Granted, 2)
	do("one number or two, then the guard", second, driver.Take, driver.Granted, 3)
	do("two numbers, then the guard", first[50:], driver.Take, driver.Granted, 3)
	do("renewal of twice as many locks as fit in a call", first, driver.Renew, driver.Granted, 2)
	for _, c := range waiters {
		c.Queue = true
	}
	do("two numbers, the gate, and two numbers again", waiters, driver.Take, driver.Queued, 5)
	for _, c := range waiters[:50] {
		c.TTL = 2 * time.Nanosecond // its gate is due for renewal
	}
	do("renewal of gates beside two numbers", waiters, driver.Take, driver.Queued, 4)
	do("release of the gates", waiters, driver.Free, driver.Gone, 1)
	do("release of half the slots", first[:50], driver.Free, driver.Gone, 1)
	do("release of the rest", slices.Concat(first[50:], second), driver.Free, driver.Gone, 3)
	awaitEntries(t, s.Store, 0)
}
