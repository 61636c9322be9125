package virtualtime

import (
	"runtime"
	"testing"
	"time"

	"github.com/interlock-go/lock/internal/base/clock"
)

func TestBootClock_FollowsVirtualTime(t *testing.T) {
	before := runtime.GOMAXPROCS(0)
	Test(t, func(t *testing.T) {
		began := clock.Boot()
		time.Sleep(time.Hour)
		if passed := clock.Boot() - began; passed != time.Hour || runtime.GOMAXPROCS(0) != 1 {
			t.Errorf("%v passed, on %d processors", passed, runtime.GOMAXPROCS(0))
		}
	})
	if inBubble() || runtime.GOMAXPROCS(0) != before {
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
