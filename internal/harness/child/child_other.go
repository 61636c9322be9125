//go:build !unix

package child

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
)

// CanStop says whether processes can be stopped here.
const CanStop = false

var errNeedsUnix = fmt.Errorf("%w on this system; run servers in containers", errors.ErrUnsupported)

func isolate(*exec.Cmd) {}

func raisePriority(int) {}

// Stop pauses the process.
func (p *Process) Stop() error { return errors.ErrUnsupported }

// Continue ends the pause.
func (p *Process) Continue() error { return errors.ErrUnsupported }

func pauseGroup(int) error         { return errNeedsUnix }
func resumeGroup(int) error        { return errNeedsUnix }
func interruptGroup(pid int) error { return killGroup(pid) }
func terminateGroup(pid int) error { return killGroup(pid) }

func killGroup(pid int) error {
	p, err := os.FindProcess(pid)
	if err != nil {
		return err
	}
	return p.Kill()
}

// Unprivileged returns an error: only Unix can switch users.
func Unprivileged(string) (*User, error) { return nil, errNeedsUnix }

func (u *User) apply(*exec.Cmd) {}

// Of lists no processes on this system.
func Of(int) ([]int, error) { return nil, nil }
