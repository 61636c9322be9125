package latency

import (
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// timer is a timerfd, which wakes Go's poller on time. An idle Go program's own timers can be
// a millisecond late.
type timer struct {
	fd          int
	file        *os.File
	expirations [8]byte
}

func newTimer() (*timer, error) {
	fd, err := unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_NONBLOCK|unix.TFD_CLOEXEC)
	if err != nil {
		return nil, os.NewSyscallError("timerfd_create", err)
	}
	return &timer{fd: fd, file: os.NewFile(uintptr(fd), "timerfd")}, nil
}

// sleep needs a positive d.
func (t *timer) sleep(d time.Duration) error {
	if err := unix.TimerfdSettime(t.fd, 0, &unix.ItimerSpec{Value: unix.NsecToTimespec(d.Nanoseconds())}, nil); err != nil {
		return os.NewSyscallError("timerfd_settime", err)
	}
	_, err := t.file.Read(t.expirations[:])
	return err
}

func (t *timer) close() { t.file.Close() }
