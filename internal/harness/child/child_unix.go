//go:build unix

package child

import (
	"errors"
	"fmt"
	"os/exec"
	"os/user"
	"strconv"
	"syscall"
)

// CanStop says whether processes can be stopped here.
const CanStop = true

// isolate puts a child into a process group of its own. So a terminal's Ctrl-C reaches only
// this process, and if this process dies, the system wakes and ends a paused child.
func isolate(cmd *exec.Cmd) {
	if cmd.SysProcAttr == nil {
		cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	}
	dieWithParent(cmd.SysProcAttr)
}

// Stop pauses the process. On Linux it returns once all threads have stopped.
func (p *Process) Stop() error {
	if err := p.Signal(syscall.SIGSTOP); err != nil {
		return err
	}
	return awaitStopped(p.Pid())
}

// Continue ends the pause.
func (p *Process) Continue() error { return p.Signal(syscall.SIGCONT) }

func pauseGroup(pid int) error {
	if err := syscall.Kill(-pid, syscall.SIGSTOP); err != nil {
		return err
	}
	return awaitStopped(pid)
}

func resumeGroup(pid int) error    { return syscall.Kill(-pid, syscall.SIGCONT) }
func killGroup(pid int) error      { return syscall.Kill(-pid, syscall.SIGKILL) }
func interruptGroup(pid int) error { return syscall.Kill(-pid, syscall.SIGINT) }

// terminateGroup also resumes the group: a paused process does not handle SIGTERM.
func terminateGroup(pid int) error {
	if err := syscall.Kill(-pid, syscall.SIGTERM); err != nil {
		return err
	}
	return resumeGroup(pid)
}

// Unprivileged returns the named user if this process runs as root, and else nil.
func Unprivileged(name string) (*User, error) {
	if syscall.Geteuid() != 0 {
		return nil, nil
	}
	u, err := user.Lookup(name)
	if err != nil {
		return nil, fmt.Errorf("the server refuses to run as root: %w", err)
	}
	uid, uidErr := strconv.Atoi(u.Uid)
	gid, gidErr := strconv.Atoi(u.Gid)
	if err := errors.Join(uidErr, gidErr); err != nil {
		return nil, fmt.Errorf("user %s: %w", name, err)
	}
	return &User{uid, gid}, nil
}

func (u *User) apply(cmd *exec.Cmd) {
	if u != nil {
		isolate(cmd)
		cmd.SysProcAttr.Credential = &syscall.Credential{Uid: uint32(u.uid), Gid: uint32(u.gid)}
	}
}

func raisePriority(pid int) {
	_ = syscall.Setpriority(syscall.PRIO_PROCESS, pid, -15) // only root may
}
