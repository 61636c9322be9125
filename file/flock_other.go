//go:build !darwin && !dragonfly && !freebsd && !linux && !netbsd && !openbsd && !windows

package file

import (
	"fmt"
	"os"
	"runtime"

	"github.com/interlock-go/lock"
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

// tryFlock returns an error: the record locks of these systems belong to a process, not
// to an open file, so two acquisitions in one process would share them.
func tryFlock(*os.File) (bool, error) {
	return false, fmt.Errorf("%w: no flock on %s", lock.ErrUnsupported, runtime.GOOS)
}

func unFlock(*os.File) error { return nil }

func syncParent(string) error { return nil }
