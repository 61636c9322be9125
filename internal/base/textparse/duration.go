package textparse

import (
	"math"
	"regexp"
	"slices"
	"strings"
	"time"
)

var term = regexp.MustCompile(`^([\d.]+)\s*(\pL+)\s*`)

// units gives each spelling as a multiple of a unit that time.ParseDuration knows.
var units = []struct {
	spellings string
	base      string
	factor    int64
}{
	{"ms msec", "ms", 1},
	{"s sec secs second seconds", "s", 1},
	{"m min mins minute minutes", "m", 1},
	{"h hr hrs hour hours", "h", 1},
	{"d day days", "h", 24},
	{"w week weeks", "h", 7 * 24},
}

// Duration accepts what time.ParseDuration does. A duration without a sign may also have days of
// 24 hours, weeks, spaces and units in words, as in 1.5d or "1 hour 30 min".
func Duration(text string) (_ time.Duration, ok bool) {
	text = strings.TrimSpace(text)
	if d, err := time.ParseDuration(text); err == nil {
		return d, true
	}
	var sum time.Duration
	for {
		d, rest, ok := cutTerm(text)
		if !ok || d > math.MaxInt64-sum {
			return 0, false
		}
		sum, text = sum+d, rest
		if text == "" {
			return sum, true
		}
	}
}

// cutTerm reads a number and its unit, or all of text if that is in Go's format.
func cutTerm(text string) (_ time.Duration, rest string, ok bool) {
	if d, err := time.ParseDuration(text); err == nil {
		return d, "", d >= 0
	}
	m := term.FindStringSubmatch(text)
	if m == nil || m[2] == "M" { // a month in systemd
		return 0, "", false
	}
	for _, u := range units {
		if slices.Contains(strings.Fields(u.spellings), strings.ToLower(m[2])) {
			d, err := time.ParseDuration(m[1] + u.base)
			return d * time.Duration(u.factor), text[len(m[0]):], err == nil && int64(d) <= math.MaxInt64/u.factor
		}
	}
	return 0, "", false
}
