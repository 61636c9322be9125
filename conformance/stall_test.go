package conformance

import (
	"slices"
	"testing"
	"time"
)

func TestStallMeter_Gaps(t *testing.T) {
	for name, c := range map[string]struct {
		gaps    []int // in milliseconds
		stalled bool
	}{
		"one long":             {[]int{10, 100, 10}, true},
		"one short":            {[]int{10, 99, 10}, false},
		"short ones in a row":  {[]int{37, 68, 41, 25}, true},
		"short ones far apart": {slices.Repeat([]int{60, 10, 10, 10, 10}, 100), false},
		"every second tick":    {slices.Repeat([]int{20}, 1000), false},
	} {
		var m stallMeter
		for _, gap := range c.gaps {
			m.observe(time.Now(), time.Duration(gap)*time.Millisecond)
		}
		if got := m.since(time.Time{}) > 0; got != c.stalled {
			t.Errorf("%s: stalled is %v, want %v", name, got, c.stalled)
		}
	}
}
