// Package virtualtime runs tests in a testing/synctest bubble, so that their result does not depend
// on the machine.
package virtualtime

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/interlock-go/lock/internal/base/clock"
)

var (
	bubbles   atomic.Int64                         // that are running
	bootClock atomic.Pointer[func() time.Duration] // see SetBootClock
)

// start is the reading of the monotonic clock when a bubble begins. It lies just after a point of the
// grids of renewals, which are then as late as they can be, and never tie with a test's own timers.
const start = 100*365*24*time.Hour + 137*time.Microsecond

// The monotonic clock would depend on when the process started. The machine's boot clock goes on
// while virtual time stands still, so that a stall of the test would look like a suspend.
func init() {
	clock.Era += start - clock.At(time.Date(2000, time.January, 1, 0, 0, 0, 0, time.UTC))
	machine := clock.Boot
	clock.Boot = func() time.Duration {
		if read := bootClock.Load(); read != nil {
			return (*read)()
		}
		if bubbles.Load() > 0 && inBubble() {
			return clock.Mono()
		}
		return machine()
	}
}

// SetBootClock replaces the boot clock until the end of the test. Unlike an assignment to clock.Boot,
// it is safe while goroutines of an earlier test read the clock.
func SetBootClock(t *testing.T, read func() time.Duration) {
	before := bootClock.Swap(&read)
	t.Cleanup(func() { bootClock.Store(before) })
}

// inBubble relies on the bubble's clock having no monotonic reading.
func inBubble() bool {
	now := time.Now()
	return now == now.Round(0) //nolint:staticcheck // Equal would ignore the missing reading
}

// Test is [synctest.Test] with the boot clock in virtual time too.
func Test(t *testing.T, f func(*testing.T)) {
	t.Helper()
	bubbles.Add(1)
	defer bubbles.Add(-1)
	synctest.Test(t, f)
}
