package clock

import (
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"
)

func TestBoot_AfterASuspend_IsMeasuredAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		defer known.Store(nil)
		mono, ahead := read()
		known.Store(&distances{wall: ahead, boot: time.Hour - mono, at: mono})
		if got := Boot(); got != time.Hour {
			t.Errorf("Boot is %v, want the 1h that was measured", got)
		}
		known.Store(&distances{wall: ahead - time.Minute, boot: -time.Hour - mono, at: mono})
		if got := Boot(); got < 0 {
			t.Errorf("Boot is %v, as measured before the wall clock jumped", got)
		}
	})
}

// The system's clocks agree on a machine that was never suspended, so this one is a fake.
func TestMeasure_CountsTheTimeOfASuspend(t *testing.T) {
	clocks := map[int32]time.Duration{unix.CLOCK_MONOTONIC: time.Minute, unix.CLOCK_BOOTTIME: time.Hour}
	d := measure(func(id int32, ts *unix.Timespec) error {
		*ts = unix.NsecToTimespec(int64(clocks[id]))
		return nil
	})
	if got := d.at + d.boot; got != time.Hour {
		t.Errorf("the boot clock is at %v, want 1h", got)
	}
}
