//go:build unix && !linux

package supervise

import (
	"time"

	"golang.org/x/sys/unix"
)

// elapsed reads CLOCK_MONOTONIC, which is the same for all processes, and on macOS also
// runs while the machine sleeps.
func elapsed() (time.Duration, error) {
	var ts unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_MONOTONIC, &ts); err != nil {
		return 0, err
	}
	return time.Duration(ts.Nano()), nil
}
