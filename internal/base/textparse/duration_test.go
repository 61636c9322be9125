package textparse

import (
	"testing"
	"time"
)

func TestDuration_OneMeaning_Accepted(t *testing.T) {
	const day = 24 * time.Hour
	for want, texts := range map[time.Duration][]string{
		0:                {"0", "-0", "0d"},
		-time.Hour:       {"-1h"},
		90 * time.Minute: {"90m", "+1.5h", " 90m\r\n", "1h 30m", "90 min", "1 Hour 30 minutes"},
		day:              {"1d", "1D", "1 day", "1d0", "1d-0s"},
		day / 10:         {"0.1d", ".1d"},
		day + 1000:       {"1d1µs"},
		36 * time.Hour:   {"1.5d", "1d12h", "1d+12h", "12h1d"},
		9 * day:          {"1w2d"},
		106751 * day:     {"106751d"},
	} {
		for _, text := range texts {
			if got, ok := Duration(text); !ok || got != want {
				t.Errorf("%q is %v, %t; want %v", text, got, ok, want)
			}
		}
	}
}

func TestDuration_AmbiguousOrTooLong_Refused(t *testing.T) {
	for _, text := range []string{
		"", " ", "30", "1h30", "1 30s", "1M", "1mo", "1y", "d", ".d", "1.2.3d", "1,5h", "1:30", "-1d", "1d-1h", "1e3s",
		"106752d", "213504d", "106751d1d", "99999999w",
	} {
		if got, ok := Duration(text); ok {
			t.Errorf("%q was read as %v", text, got)
		}
	}
}
