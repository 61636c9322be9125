package virtualtime

import (
	"testing"
	"time"

	"github.com/interlock-go/lock/internal/base/clock"
)

func TestBootClock_FollowsVirtualTime(t *testing.T) {
	Test(t, func(t *testing.T) {
		began := clock.Boot()
		time.Sleep(time.Hour)
		if passed := clock.Boot() - began; passed != time.Hour {
			t.Errorf("%v passed", passed)
		}
	})
	if inBubble() {
		t.Error("the bubble has outlasted its test")
	}
}

func TestMonotonicClock_StartsAlikeInEveryProcess(t *testing.T) {
	Test(t, func(t *testing.T) {
		if got := clock.Mono(); got != start {
			t.Errorf("got %v, want %v", got, start)
		}
	})
}
