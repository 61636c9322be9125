package clock

import (
	"math"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

// readBootClock returns CLOCK_BOOTTIME, which runs while the machine is suspended.
//
// Go needs a system call to read it, which takes more processor time than the rest of a
// lock. It is avoided most of the time: after a suspend the kernel moves the boot clock and
// the wall clock forward together. So while the wall clock keeps its distance from the
// monotonic clock, the boot clock does too.
func readBootClock() time.Duration {
	mono, ahead := read()
	d := known.Load()
	if d == nil || !d.hold(mono, ahead) {
		d = measure(unix.ClockGettime)
		known.Store(d)
	}
	return mono + d.boot
}

// read returns Go's monotonic clock, and how far the wall clock is ahead of it.
func read() (mono, ahead time.Duration) {
	now := time.Now()
	mono = now.Sub(processStart)
	return mono, time.Duration(now.UnixNano()) - mono
}

// distances say how far the other clocks were ahead of the monotonic one.
type distances struct {
	wall, boot time.Duration
	at         time.Duration // when they were measured
}

var known atomic.Pointer[distances]

const (
	// jump is the change of the wall clock's distance after which the boot clock is read
	// again. It is not zero, since Go reads one clock after the other.
	jump = time.Millisecond
	// valid is how long a measurement may be used. Without it, a suspend would go unseen
	// if somebody set the wall clock back by the same time.
	valid = time.Second
)

// hold reports whether the distances are still valid.
func (d *distances) hold(mono, ahead time.Duration) bool {
	age := mono - d.at
	return (ahead-d.wall).Abs() < jump && age >= 0 && age < valid
}

// measure reads all clocks. It returns the quickest of a few tries: on a busy machine much
// time can pass between the readings.
func measure(gettime func(id int32, ts *unix.Timespec) error) *distances {
	var best *distances
	least := time.Duration(math.MaxInt64)
	for range 5 {
		mono, ahead := read()
		var ts unix.Timespec
		if gettime(unix.CLOCK_BOOTTIME, &ts) != nil {
			return &distances{wall: ahead, at: mono}
		}
		took := time.Since(processStart) - mono
		if took < least {
			least, best = took, &distances{wall: ahead, boot: time.Duration(ts.Nano()) - mono, at: mono}
		}
		if took < jump/20 {
			break
		}
	}
	return best
}
