package jobrun

import "time"

// Schedule returns the first scheduled time after t, or the zero Time if there is none.
type Schedule func(t time.Time) time.Time

// Every returns the Schedule whose times are those of [time.Time.Truncate].
func Every(d time.Duration) Schedule {
	return func(t time.Time) time.Time { return t.UTC().Truncate(d).Add(d) }
}

// Has reports whether t is a scheduled time.
func (s Schedule) Has(t time.Time) bool { return !t.IsZero() && s.after(t.UnixMilli()-1).Equal(t) }

// maxSearch is how far Latest looks back, in milliseconds: more than any time.Duration.
const maxSearch = 1 << 44

// Latest returns the last scheduled time that is not after t, in UTC, or the zero Time.
func (s Schedule) Latest(t time.Time) time.Time {
	var found time.Time
	hasOneAfter := func(millis int64) bool {
		next := s.after(millis)
		if next.IsZero() || next.After(t) {
			return false
		}
		found = next
		return true
	}
	to, span := t.UnixMilli(), int64(1<<12)
	for ; !hasOneAfter(to - span); span *= 2 {
		if span >= maxSearch {
			return time.Time{}
		}
	}
	for from := to - span + 1; from < to; {
		if middle := from + (to-from)/2; hasOneAfter(middle) {
			from = middle + 1
		} else {
			to = middle
		}
	}
	return found
}

// Next returns the first scheduled time after t, in UTC, or the zero Time.
func (s Schedule) Next(t time.Time) time.Time { return s.after(t.UnixMilli()) }

// Nearest returns the scheduled time that is closest to t, or the later one of two.
func (s Schedule) Nearest(t time.Time) time.Time {
	before, after := s.Latest(t), s.after(t.UnixMilli())
	if after.After(t) && after.Sub(t) <= t.Sub(before) {
		return after
	}
	return before
}

// after calls s with a local time, as time.Now would give: cron libraries take the zone from it.
func (s Schedule) after(millis int64) time.Time { return wholeMillis(s(time.UnixMilli(millis))) }

// wholeMillis returns t as a record keeps it.
func wholeMillis(t time.Time) time.Time { return time.UnixMilli(t.UnixMilli()).UTC() }

// Format returns t in RFC 3339, or "" if it is zero.
func Format(t time.Time) string {
	if t.IsZero() {
		return ""
	}
	return t.UTC().Format(time.RFC3339Nano)
}
