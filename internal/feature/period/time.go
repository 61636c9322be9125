package period

import (
	"errors"
	"strconv"
	"strings"
	"time"

	"github.com/interlock-go/lock/internal/feature/jobrun"
)

// Time is the value of --scheduled. See [Period.At].
type Time struct {
	value    time.Time // zero if not set; read as UTC if noOffset
	noOffset bool
	dateOnly bool
}

// IsSet reports whether the flag was given.
func (t *Time) IsSet() bool { return !t.value.IsZero() }

// IsFuture is [jobrun.IsFuture] for a time with an offset. It is false for any other, whose
// meaning depends on the period's zone.
func (t *Time) IsFuture(now time.Time) bool { return !t.noOffset && jobrun.IsFuture(t.value, now) }

// Type names the value in help texts.
func (t *Time) Type() string { return "time" }

func (t *Time) String() string {
	if t.value.IsZero() {
		return ""
	}
	return t.value.Format(time.RFC3339Nano)
}

// Set parses the flag's value.
func (t *Time) Set(s string) error {
	parsed, ok := parseTime(strings.ToUpper(strings.TrimSpace(s)))
	switch {
	case !ok:
		return errors.New("expected a time such as 2026-03-29T02:30:00Z, '2026-03-29 02:30', 2026-03-29 or @1774751400")
	case parsed.value.UnixMilli() < 1 || parsed.value.UTC().Year() > 9999:
		return errors.New("the time must lie between 1970 and 9999")
	}
	*t = parsed
	return nil
}

func parseTime(s string) (Time, bool) {
	if digits, ok := strings.CutPrefix(s, "@"); ok {
		seconds, err := strconv.ParseInt(digits, 10, 48)
		return Time{value: time.Unix(seconds, 0).UTC()}, err == nil
	}
	if t, err := time.Parse(time.DateOnly, s); err == nil {
		return Time{value: t, noOffset: true, dateOnly: true}, true
	}
	if rest, ok := strings.CutSuffix(s, " UTC"); ok {
		s = rest + "Z"
	}
	for _, clock := range []string{"T15:04:05", "T15:04", " 15:04:05", " 15:04"} {
		for _, offset := range []string{"", "Z07:00", "Z0700", "Z07", " Z07:00", " Z0700"} {
			if t, err := time.Parse(time.DateOnly+clock+offset, s); err == nil {
				return Time{value: t.UTC(), noOffset: offset == ""}, true
			}
		}
	}
	return Time{}, false
}
