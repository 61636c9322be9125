//go:build darwin || dragonfly || freebsd || linux || netbsd || openbsd

package file

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"

	"golang.org/x/sys/unix"
)

// This file uses the system calls directly: a child process can inherit a flock only
// through the file descriptor, which the packages that wrap them do not expose.

// noFollow refuses a symbolic link in place of a lock's file.
const noFollow = syscall.O_NOFOLLOW

// noBlock keeps open from blocking if a pipe is in that place.
const noBlock = syscall.O_NONBLOCK

// onlyFolder refuses anything but a directory.
const onlyFolder = syscall.O_DIRECTORY

// removesOpen reports whether an open file can be removed.
const removesOpen = true

// shareGroup gives f the group of its directory. That fails if the user is not in the
// group; others then have only the permissions for everybody.
func shareGroup(f *os.File, dir os.FileInfo) {
	if s, ok := dir.Sys().(*syscall.Stat_t); ok {
		_ = f.Chown(-1, int(s.Gid))
	}
}

// shareOwner gives what root has created to the owner of its directory, who could not use it
// otherwise. That fails for a root without the right to do so, and doctor then names the file.
func shareOwner(f *os.File, dir os.FileInfo) {
	if s, ok := dir.Sys().(*syscall.Stat_t); ok && s.Uid != 0 && os.Geteuid() == 0 {
		_ = f.Chown(int(s.Uid), int(s.Gid))
	}
}

// tryFlock takes the exclusive flock on f if it is free.
func tryFlock(f *os.File) (bool, error) {
	for {
		switch err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB); {
		case err == nil:
			return true, nil
		case errors.Is(err, unix.EWOULDBLOCK):
			return false, nil
		case !errors.Is(err, unix.EINTR):
			return false, err
		}
	}
}

// unFlock frees the flock of the open file, even if other processes have copies of it.
func unFlock(f *os.File) error { return unix.Flock(int(f.Fd()), unix.LOCK_UN) }

// syncParent syncs the directory entry of path to disk.
func syncParent(path string) error {
	d, err := os.Open(filepath.Dir(path))
	if err != nil {
		return err
	}
	defer d.Close()
	// Some file systems cannot sync a directory, and need not.
	if err := d.Sync(); err != nil && !errors.Is(err, unix.EINVAL) && !errors.Is(err, unix.ENOTSUP) {
		return err
	}
	return nil
}
