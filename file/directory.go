package file

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"time"

	"github.com/interlock-go/lock"
)

// defaultDir returns the directory for the user who runs the process. The runtime directory
// would not do: it is emptied at logout, and the token counters with it.
//
// All processes of a user must get the same one, whatever their environment. If the environment
// names another one, that may have held locks, tokens and records, so neither is safe to use.
func defaultDir() (string, error) {
	switch root := os.Geteuid() == 0; { // -1 on Windows
	case root && runtime.GOOS == "darwin":
		return "/var/db/interlock", nil
	case root:
		return "/var/lib/interlock", nil
	}
	return userDir(accountBase())
}

// userDir is defaultDir for a user other than root, whose account has that base directory, or "" if
// the system does not know it.
func userDir(base string) (string, error) {
	variable, below := "HOME", filepath.Join(".local", "state", "interlock")
	switch runtime.GOOS {
	case "windows":
		variable, below = "LocalAppData", "interlock" // it does not roam
	case "darwin":
		below = filepath.Join("Library", "Application Support", "interlock")
	}
	value := os.Getenv(variable)
	if base == "" && value == "" {
		return "", noDefault(fmt.Errorf("%s is not set", variable))
	}
	dir, named := filepath.Join(cmp.Or(base, value), below), filepath.Join(cmp.Or(value, base), below)
	// The XDG specification says to ignore a relative path.
	if state := os.Getenv("XDG_STATE_HOME"); filepath.IsAbs(state) && runtime.GOOS != "windows" && runtime.GOOS != "darwin" {
		variable, named = "XDG_STATE_HOME", filepath.Join(state, "interlock")
	}
	if !isSameDir(dir, named) {
		return "", fmt.Errorf("%w: file:// is ambiguous: it is %s because of %s, but %s for this user's other processes, such as cron jobs; "+
			"name one directory in all of them: %s keeps this process's locks, tokens and job records", lock.ErrInvalid, named, variable, dir, urlOf(named))
	}
	return dir, nil
}

// urlOf returns the URL of a lock directory.
func urlOf(dir string) string {
	return (&url.URL{Scheme: "file", Path: "/" + strings.TrimPrefix(filepath.ToSlash(dir), "/")}).String()
}

// isSameDir reports whether two clean paths lead to one directory, which need not exist yet.
func isSameDir(a, b string) bool {
	if a == b {
		return true
	}
	infoA, errA := os.Stat(a) //nolint:gosec // the user's own environment names it
	infoB, errB := os.Stat(b) //nolint:gosec // the same
	if errA == nil && errB == nil {
		return os.SameFile(infoA, infoB)
	}
	return filepath.Base(a) == filepath.Base(b) && isSameDir(filepath.Dir(a), filepath.Dir(b))
}

func noDefault(err error) error {
	return fmt.Errorf("%w: cannot use the default lock directory; specify one, as in file:///var/lib/locks (%v)", lock.ErrInvalid, err)
}

// nearestDir returns dir, or its nearest ancestor that exists.
func nearestDir(dir string) (string, error) {
	switch info, err := os.Stat(dir); {
	case errors.Is(err, fs.ErrNotExist) && filepath.Dir(dir) != dir:
		return nearestDir(filepath.Dir(dir))
	case err == nil && !info.IsDir():
		return "", fmt.Errorf("%w: lock directory %s is not a directory", lock.ErrInvalid, dir)
	default:
		return dir, err
	}
}

// makeDir creates dir and its missing parents, and syncs their directory entries to disk.
func makeDir(dir string) error {
	switch info, err := os.Stat(dir); {
	case err == nil && info.IsDir():
		return nil
	case err == nil:
		return fmt.Errorf("%w: lock directory %s is not a directory", lock.ErrInvalid, dir)
	case !errors.Is(err, fs.ErrNotExist):
		return err
	}
	if parent := filepath.Dir(dir); parent != dir {
		if err := makeDir(parent); err != nil {
			return err
		}
	}
	err := os.Mkdir(dir, 0o700)
	if err == nil {
		err = initDir(dir)
	}
	if err != nil && !errors.Is(err, fs.ErrExist) { // another process may just have created it
		return err
	}
	return syncParent(dir)
}

// initDir sets the mode and the owner of a directory that this process has just created.
func initDir(dir string) error {
	if os.Geteuid() != 0 {
		return os.Chmod(dir, 0o700) //nolint:gosec // a folder; the umask may have removed the owner's permissions
	}
	parent, err := os.Stat(filepath.Dir(dir))
	if err != nil {
		return err
	}
	f, err := openNewFolder(dir)
	if err != nil {
		return err
	}
	defer f.Close()
	err = f.Chmod(0o700)
	shareOwner(f, parent)
	return err
}

// openNewFolder opens a folder to change its mode or owner. The owner of its parent may have put a
// link in its place.
func openNewFolder(path string) (*os.File, error) {
	return os.OpenFile(path, os.O_RDONLY|noFollow|onlyFolder, 0)
}

// create creates the file at path, unless there is one. The file appears complete, with
// its content and its permissions: everybody who may create files in the directory may
// use it.
func (s *store) create(path string, content []byte) error {
	if err := makeDir(s.dir); err != nil {
		return err
	}
	dir, err := os.Stat(s.dir)
	if err != nil {
		return err
	}
	if folder := filepath.Dir(path); folder != s.dir {
		if err := s.makeFolder(folder, dir); err != nil {
			return err
		}
	}
	f, err := os.CreateTemp(s.dir, newFile)
	if err != nil {
		return err
	}
	defer os.Remove(f.Name()) //nolint:errcheck // it has its final name by then
	defer f.Close()
	if err := setPermissions(f, 0o600, dir); err != nil {
		return err
	}
	if len(content) > 0 {
		if _, err := f.Write(content); err != nil {
			return err
		}
		if err := f.Sync(); err != nil {
			return err
		}
	}
	switch err := s.link(f.Name(), path); {
	case err == nil, errors.Is(err, fs.ErrExist):
		return nil
	case errors.Is(err, fs.ErrNotExist): // the last reader has just removed the folder
		return nil
	case isPermanent(err):
		return fmt.Errorf("%w (a lock directory needs a file system with hard links)", err)
	default:
		return err
	}
}

// link gives a file its final name. A symbolic link in place of a readers' folder cannot
// lead it out of the lock directory.
func (s *store) link(file, path string) error {
	if filepath.Dir(path) == s.dir {
		return os.Link(file, path)
	}
	root, err := os.OpenRoot(s.dir)
	if err != nil {
		return err
	}
	defer root.Close() //nolint:errcheck // a folder
	return root.Link(filepath.Base(file), filepath.Join(filepath.Base(filepath.Dir(path)), filepath.Base(path)))
}

// setPermissions gives everybody who may create files in the lock directory the permissions
// that own has for the owner of f.
func setPermissions(f *os.File, own fs.FileMode, dir fs.FileInfo) error {
	mode := own
	if dir.Mode()&0o020 != 0 {
		mode |= own.Perm() >> 3
		shareGroup(f, dir)
	}
	if dir.Mode()&0o002 != 0 {
		mode |= own.Perm() >> 6
	}
	if err := f.Chmod(mode); err != nil && runtime.GOOS != "windows" {
		return err
	}
	shareOwner(f, dir)
	return nil
}

// newFile is the pattern for files that create has not finished.
const newFile = "interlock-*.new"

// abandoned is the age at which the files of killed processes are removed.
const abandoned = 24 * time.Hour

// sweep removes the files of killed processes. It takes each lock for a moment, and a
// TryAcquire would then fail. So it removes only files that are a day old.
func (s *store) sweep() {
	for _, pattern := range []string{newFile, anyHash + ".lock", anyHash + folderEnd} {
		paths, _ := fs.Glob(os.DirFS(s.dir), pattern)
		for _, name := range paths {
			path := filepath.Join(s.dir, name)
			info, err := os.Lstat(path)
			if err != nil || s.now().Sub(info.ModTime()) < abandoned {
				continue
			}
			if strings.HasSuffix(name, folderEnd) {
				_, _, _ = s.findReader(path, nil)
				continue
			}
			f, err := openExisting(path, os.O_RDONLY|noFollow|noBlock)
			if err != nil {
				continue
			}
			l := &claimState{store: s, path: path, flocked: f}
			_, _ = l.lock() // the file at the path may be another one by now
			l.close()
		}
	}
}
