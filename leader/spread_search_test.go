package leader

import (
	"testing"
	"time"
)

func TestSearch_LastNameIsMissing_TakesFewBatches(t *testing.T) {
	var s search
	s.restart(time.Hour)
	s.beginPass(make([]string, 2400), false)
	s.record(s.batch(maxBatch+1, 0), false, time.Time{})
	batches := 0
	for ; len(s.queue) > 0; batches++ {
		s.batch(1, maxBatch)
		s.record(nil, false, time.Time{})
	}
	if batches > 30 {
		t.Errorf("%d batches for the rest of the pass", batches)
	}
}
