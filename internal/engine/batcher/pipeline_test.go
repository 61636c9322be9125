package batcher_test

import (
	"context"
	"math/rand/v2"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/engine/batcher"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
)

// distant is a Pipelined store that answers every call after one round trip.
type distant struct {
	slow
	rtt                time.Duration
	claims, mostClaims int
}

func (*distant) MaxCalls(string) int { return 16 }

func (s *distant) Do(_ context.Context, claims []*driver.Claim) {
	s.count(1, len(claims))
	time.Sleep(s.rtt)
	for _, c := range claims {
		c.State = driver.Granted
	}
	s.count(-1, -len(claims))
}

func (s *distant) count(calls, claims int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.now, s.claims = s.now+calls, s.claims+claims
	s.most, s.mostClaims = max(s.most, s.now), max(s.mostClaims, s.claims)
}

// meanRoundTrips has callers send 50 claims each, with random pauses, and returns how many round
// trips a claim took.
func meanRoundTrips(t *testing.T, s *distant, b *batcher.Batcher, callers int) float64 {
	t.Helper()
	const each = 50
	took := make([]time.Duration, callers)
	var all sync.WaitGroup
	for i := range callers {
		all.Go(func() {
			random := rand.New(rand.NewPCG(1, uint64(i)))
			for range each {
				time.Sleep(time.Duration(random.Int64N(int64(s.rtt))))
				began, r := time.Now(), &batcher.Request{Claim: driver.Claim{Name: strconv.Itoa(i)}, Timeout: time.Minute}
				if err := b.Do(t.Context(), t.Context(), r); err != nil || r.Claim.State != driver.Granted {
					t.Errorf("claim of caller %d: %v, %+v", i, err, r.Claim.Answer)
				}
				took[i] += time.Since(began)
			}
		})
	}
	all.Wait()
	var sum time.Duration
	for _, d := range took {
		sum += d
	}
	return float64(sum) / float64(s.rtt) / float64(callers*each)
}

func TestDo_DistantServerCostsOneRoundTrip(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		s := &distant{rtt: 20 * time.Millisecond}
		if n := meanRoundTrips(t, s, open(t, s, 128, 2, nil), 32); n > 1.1 {
			t.Errorf("a claim took %.2f round trips", n)
		}
		if s.most > s.MaxCalls("") {
			t.Errorf("%d calls at a time, but the store allows %d", s.most, s.MaxCalls(""))
		}
	})
}

func TestDo_NearServerGetsFewCalls(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		s := &distant{rtt: 100 * time.Microsecond}
		meanRoundTrips(t, s, open(t, s, 128, 2, nil), 32)
		if s.most != 2 {
			t.Errorf("%d calls at a time, want 2", s.most)
		}
	})
}

func TestDo_FullBatchesAreNotPipelined(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		const batch, calls = 8, 2
		s := &distant{rtt: 20 * time.Millisecond}
		meanRoundTrips(t, s, open(t, s, batch, calls, nil), 100)
		if s.mostClaims >= (calls+1)*batch {
			t.Errorf("the server had %d claims at a time", s.mostClaims)
		}
	})
}
