//go:build !linux

package latency

import "time"

// timer is only as precise as Go's timers.
type timer struct{}

func newTimer() (*timer, error) { return new(timer), nil }

func (*timer) sleep(d time.Duration) error {
	time.Sleep(d)
	return nil
}

func (*timer) close() {}
