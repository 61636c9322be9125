//go:build unix && !linux

package child

import (
	"fmt"
	"os/exec"
	"strings"
	"syscall"
)

// dieWithParent does nothing: the parent-death signal is not portable.
func dieWithParent(*syscall.SysProcAttr) {}

// Of lists the processes whose parent is pid.
func Of(pid int) ([]int, error) {
	out, err := exec.Command("ps", "-A", "-o", "pid=,ppid=").Output()
	if err != nil {
		return nil, fmt.Errorf("ps: %w", err)
	}
	var children []int
	for line := range strings.Lines(string(out)) {
		var p, parent int
		if _, err := fmt.Sscan(line, &p, &parent); err == nil && parent == pid {
			children = append(children, p)
		}
	}
	return children, nil
}

// awaitStopped trusts the kernel, since ps does not tell of threads everywhere.
func awaitStopped(int) error { return nil }
