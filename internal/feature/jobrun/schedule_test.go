package jobrun

import (
	"math/rand/v2"
	"testing"
	"time"
)

func TestLatest_Every_AgreesWithTruncate(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for range 2000 {
		d := time.Duration(1+random.Int64N(1<<random.IntN(43))) * time.Millisecond
		at := time.Unix(0, random.Int64())
		start, s := at.Truncate(d), Every(d)
		for _, now := range []time.Time{at, start, start.Add(d - 1)} {
			if got := s.Latest(now); !got.Equal(start) {
				t.Fatalf("every %v, the latest at %v is %v, want %v", d, now, got, start)
			}
		}
		if !s.Has(start) || d > time.Millisecond && s.Has(start.Add(time.Millisecond)) {
			t.Fatalf("every %v, Has is wrong at or after %v", d, start)
		}
	}
}

// Cron libraries give up a search after some years.
func TestLatest_NextHasALimitedRange_FindsARareTime(t *testing.T) {
	const year = 365 * 24 * time.Hour
	only := time.Date(2024, time.February, 29, 0, 0, 0, 0, time.UTC)
	s := Schedule(func(t time.Time) time.Time {
		if t.Before(only) && only.Sub(t) < 5*year {
			return only
		}
		return time.Time{}
	})
	if got := s.Latest(only.Add(3 * year)); !got.Equal(only) {
		t.Errorf("the latest is %v, want %v", got, only)
	}
	if got := s.Latest(only.Add(-1)); !got.IsZero() {
		t.Errorf("before the first time, the latest is %v", got)
	}
}
