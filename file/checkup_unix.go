//go:build unix

package file

import (
	"golang.org/x/sys/unix"

	"github.com/interlock-go/lock/internal/storekit/checkup"
)

// checkWritable returns a finding if the user cannot create files in dir.
func checkWritable(dir string) []checkup.Finding {
	err := unix.Access(dir, unix.W_OK|unix.X_OK)
	if err == nil {
		return nil
	}
	return []checkup.Finding{{
		Grave: true,
		What:  "this user cannot create files in " + dir + ": " + err.Error(),
		Why:   "every lock is a file, so every acquisition fails",
		Mend:  "grant write access, or use another directory in all programs",
	}}
}
