package leader

import (
	"testing"
	"time"

	"github.com/interlock-go/lock/internal/testrig/virtualtime"
)

func TestSearch_LastNameIsMissing_TakesFewBatches(t *testing.T) {
	var s search
	s.restart(time.Hour)
	s.beginPass(make([]string, 2400))
	s.record(len(s.batch(maxBatch+1, 0)), false)
	batches := 0
	for ; len(s.queue) > 0; batches++ {
		s.batch(1, maxBatch)
		s.record(0, false)
	}
	if batches > 30 {
		t.Errorf("%d batches for the rest of the pass", batches)
	}
}

func TestSearch_SlowStoreFailsLargeBatches_StaysFastForOneWholePass(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		var s search
		s.restart(time.Second)
		answered := 0
		for passes := 0; s.isFast() && passes < 5; passes++ {
			s.beginPass(make([]string, 3000))
			for answered = 0; len(s.queue) > 0 && s.isFast(); {
				n := len(s.batch(3000, 0))
				time.Sleep(time.Second)
				s.record(0, n > 20)
				if n <= 20 {
					answered += n
				}
			}
		}
		if answered != 3000 || s.isFast() {
			t.Errorf("the last pass got %d of 3000 answers; still fast: %v", answered, s.isFast())
		}
	})
}
