package file

import (
	"errors"
	"os"
	"time"

	"golang.org/x/sys/windows"
)

// openExisting tries for a quarter of a second: Windows refuses to open a file while somebody
// is removing it.
func openExisting(path string, flag int) (*os.File, error) {
	for pause := time.Millisecond; ; pause *= 2 {
		f, err := os.OpenFile(path, flag, 0)
		refused := errors.Is(err, windows.ERROR_SHARING_VIOLATION) || errors.Is(err, windows.ERROR_ACCESS_DENIED)
		if !refused || pause > 128*time.Millisecond {
			return f, err
		}
		time.Sleep(pause)
	}
}

// isFree reports whether no holder has the lock of f. An open file outlasts its release, so the
// next holder may want it meanwhile. The lock is a shared one, which tryFlock can tell from a holder's.
func isFree(f *os.File) (bool, error) {
	free, err := tryLockByte(f, 0)
	if free {
		_ = unFlock(f) // closing f frees it too
	}
	return free, err
}
