package voters

import (
	"testing"
	"time"

	"github.com/interlock-go/lock/driver"
)

func TestQuarantine_NewMark_LastsMaxTTLLessItsProvenAge(t *testing.T) {
	q, began := newQuarantine(time.Minute, true), driver.Now()
	for _, c := range []struct {
		mark               string
		after, clock, ends time.Duration
	}{
		{"first 1000", 0, 11 * time.Second, 50 * time.Second},
		{"second 12000", 2 * time.Second, time.Hour, time.Minute}, // the server's clock has jumped
	} {
		now := began.Add(c.after)
		q.observeMark(c.mark, Sample{now, now, c.clock})
		if got := q.until.Sub(began); got != c.ends {
			t.Errorf("%s: the quarantine ends after %v, want %v", c.mark, got, c.ends)
		}
	}
}
