//go:build unix

package supervise

import (
	"os/signal"
	"syscall"

	"golang.org/x/sys/unix"
)

// terminal is the controlling terminal. COMMAND's process group starts in the background,
// so that the other commands of interlock's job (as in "interlock run x -- make | less")
// keep the foreground. If it reads from the terminal, or changes its settings, the kernel
// stops it, and interlock then puts it into the foreground.
type terminal struct {
	fd    int // -1 if there is none
	given int // the group that interlock put into the foreground; 0 if none
}

func openTerminal() terminal {
	fd, err := unix.Open("/dev/tty", unix.O_RDWR|unix.O_CLOEXEC|unix.O_NOCTTY, 0)
	if err != nil {
		fd = -1
	}
	return terminal{fd: fd}
}

func (t *terminal) exists() bool { return t.fd >= 0 }

// ours reports whether interlock's group is in the foreground.
func (t *terminal) ours() bool { return t.belongsTo(unix.Getpgrp()) }

// belongsTo reports whether a group is in the foreground.
func (t *terminal) belongsTo(group int) bool {
	if !t.exists() {
		return false
	}
	foreground, err := unix.IoctlGetInt(t.fd, unix.TIOCGPGRP)
	return err == nil && foreground == group
}

// give puts a group in the foreground.
func (t *terminal) give(group int) {
	if t.set(group) {
		t.given = group
	}
}

// takeBack puts interlock's group back into the foreground, if it gave that away.
func (t *terminal) takeBack() {
	if t.given != 0 && t.set(unix.Getpgrp()) {
		t.given = 0
	}
}

func (t *terminal) set(group int) bool {
	// The system call would send SIGTTOU to a background process, so ignore that signal.
	// COMMAND was started earlier, and does not inherit this.
	signal.Ignore(syscall.SIGTTOU)
	return unix.IoctlSetPointerInt(t.fd, unix.TIOCSPGRP, group) == nil
}

func (t *terminal) close() {
	if t.exists() {
		_ = unix.Close(t.fd)
	}
}
