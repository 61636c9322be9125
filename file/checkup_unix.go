//go:build unix

package file

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"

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

// maxNamed limits the files that a finding names.
const maxNamed = 10

// checkOwners returns a finding if the store has files that the user cannot use. For root it asks
// that about the owner of dir.
func checkOwners(dir string) []checkup.Finding {
	info, err := os.Stat(dir)
	if err != nil {
		return nil // checkWritable covers a directory that is missing or closed
	}
	owner := info.Sys().(*syscall.Stat_t)
	uid := os.Geteuid()
	isUsable := func(path string, _ fs.FileInfo) bool { return !os.IsPermission(unix.Access(path, unix.R_OK|unix.W_OK)) }
	if uid == 0 {
		uid = int(owner.Uid)
		isUsable = func(_ string, file fs.FileInfo) bool { return isOpenTo(owner, file) }
	} else if checkWritable(dir) != nil {
		return nil
	}
	var unusable []string
	for _, pattern := range []string{"interlock-*.tokens", anyHash + ".*", anyHash + folderEnd + "/" + readerFile} {
		names, _ := fs.Glob(os.DirFS(dir), pattern)
		for _, name := range names {
			path := filepath.Join(dir, name)
			if file, err := os.Lstat(path); err == nil && !isUsable(path, file) {
				unusable = append(unusable, name)
			}
		}
	}
	if len(unusable) == 0 {
		return nil
	}
	if more := len(unusable) - maxNamed; more > 0 {
		unusable = append(unusable[:maxNamed], fmt.Sprintf("and %d more", more))
	}
	return []checkup.Finding{{
		Grave: true,
		What:  fmt.Sprintf("user %d cannot use these files in %s: %s", uid, dir, strings.Join(unusable, ", ")),
		Why:   `the locks and jobs that need them fail with "permission denied"`,
		Mend:  fmt.Sprintf("do not remove them, but give them to that user: as root, run chown -hR %d on them in that directory", uid),
	}}
}

// isOpenTo reports whether the owner of a directory, taken to be in its group, may read and write file.
func isOpenTo(owner *syscall.Stat_t, file fs.FileInfo) bool {
	need := fs.FileMode(0o006)
	switch s := file.Sys().(*syscall.Stat_t); {
	case owner.Uid == 0:
		return true
	case s.Uid == owner.Uid:
		need = 0o600
	case s.Gid == owner.Gid:
		need = 0o060
	}
	return file.Mode()&need == need
}
