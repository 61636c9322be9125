//go:build !windows

package file

import "os"

func openExisting(path string, flag int) (*os.File, error) { return os.OpenFile(path, flag, 0) }

// isFree reports whether nobody has the flock of f. It disturbs nobody, since a release removes the file.
func isFree(f *os.File) (bool, error) {
	free, err := tryFlock(f)
	if free {
		_ = unFlock(f) // closing f frees it too
	}
	return free, err
}
