package environ

import (
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// memoryFile returns a file in memory, and the path by which this user's other processes
// can open it.
func memoryFile() (*os.File, string, error) {
	pid, err := os.Readlink("/proc/self")
	if err != nil {
		return nil, "", err
	}
	fd, err := unix.MemfdCreate("interlock", unix.MFD_CLOEXEC)
	if err != nil {
		return nil, "", err
	}
	path := fmt.Sprintf("/proc/%s/fd/%d", pid, fd)
	return os.NewFile(uintptr(fd), path), path, nil
}
