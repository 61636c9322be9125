package leader

import (
	"testing"
	"time"
)

func TestIsFailing_NameThatWasGivenUp_FollowsItsLastCall(t *testing.T) {
	b, w := balancer{failed: failedNames{until: make(map[string]time.Time)}}, &worker{name: "n"}
	b.failed.add(w.name)
	for _, failed := range []bool{true, false, true} {
		w.health.begin()
		w.health.end(failed)
		if got := b.isFailing(w); got != failed {
			t.Errorf("isFailing is %v, want %v", got, failed)
		}
	}
}
