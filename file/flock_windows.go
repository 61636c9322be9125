package file

import (
	"errors"
	"os"
	"time"

	"golang.org/x/sys/windows"
)

const (
	noFollow   = 0
	noBlock    = 0
	onlyFolder = 0

	removesOpen = false
)

// shareGroup does nothing: files inherit the permissions of their directory.
func shareGroup(*os.File, os.FileInfo) {}

// shareOwner does nothing, for the same reason.
func shareOwner(*os.File, os.FileInfo) {}

// lockedByte is the byte that is locked, far behind the record: others cannot read a
// locked byte, but must be able to read the holder's label.
func lockedByte() *windows.Overlapped {
	return &windows.Overlapped{OffsetHigh: 1 << 30}
}

// tryFlock takes the exclusive lock on f if it is free. It waits up to a second for calls of isFree.
func tryFlock(f *os.File) (bool, error) {
	for began := time.Now(); ; time.Sleep(time.Millisecond) {
		locked, err := tryLockByte(f, windows.LOCKFILE_EXCLUSIVE_LOCK)
		if locked || err != nil || time.Since(began) > time.Second {
			return locked, err
		}
		if free, err := isFree(f); !free {
			return false, err
		}
	}
}

func tryLockByte(f *os.File, flags uint32) (bool, error) {
	err := windows.LockFileEx(windows.Handle(f.Fd()), flags|windows.LOCKFILE_FAIL_IMMEDIATELY, 0, 1, 0, lockedByte())
	if errors.Is(err, windows.ERROR_LOCK_VIOLATION) || errors.Is(err, windows.ERROR_IO_PENDING) {
		return false, nil
	}
	return err == nil, err
}

// unFlock frees the lock of the open file.
func unFlock(f *os.File) error {
	return windows.UnlockFileEx(windows.Handle(f.Fd()), 0, 1, 0, lockedByte())
}

// syncParent does nothing: a directory cannot be flushed on Windows.
func syncParent(string) error { return nil }
