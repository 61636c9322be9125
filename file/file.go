// Package file keeps locks between the processes of one host, in files: no server is
// needed.
//
// It does not lock between hosts. A process that is stopped, but not dead, keeps its
// lock. A writer that is stopped while it waits for readers to leave also blocks others.
//
// # How it works
//
// A lock is a file in one directory, and the process that has the flock on it (LockFileEx
// on Windows) has the lock. The flock belongs to an open file, not to a process, so two
// acquisitions in one process exclude each other as two processes do. The kernel frees it
// at the latest when the process ends. So locks do not expire, and [lock.Handle.Deadline]
// is zero.
//
// Fencing tokens come from counters in the same directory. On an in-memory file system the
// level is [lock.FencingVolatile], because a restart of the host loses every file.
// docs/backends/file.md says more.
//
// # How it waits
//
// On Linux a waiter sleeps until the holder's file is closed (inotify). On other systems, or
// if the user has no inotify instances left, it tries every 50 ms. There is no order between
// processes.
//
// # What breaks it
//
//   - Removing a lock's file, or moving another file over it, while the lock is held: the
//     next caller creates a new file and gets the lock at once. The holder notices at its
//     next renewal, within a third of its TTL, and its handle ends with [lock.CauseTaken].
//   - A network file system: whether flock excludes other hosts depends on its kind, version
//     and options. Those that the system identifies are refused.
//   - A child process that inherited the open files ([Descriptors]) keeps the lock if the
//     holder dies. A clean Release frees the lock nevertheless.
//   - Two users, or two containers, exclude each other only if they use the same directory,
//     and may both create files there. Each user has a separate default directory.
//   - On Windows and macOS waiters poll. On Windows an open file cannot be removed, and a
//     directory entry cannot be flushed.
//
// # URL and options
//
//	file:///var/lib/report/locks   that directory, an absolute path
//	file://                        the default directory
//
// The default is $XDG_STATE_HOME/interlock or ~/.local/state/interlock, and for root
// /var/lib/interlock. The runtime directory would not do: it is emptied at logout, and the
// tokens with it. On macOS the default is ~/Library/Application Support/interlock (root:
// /var/db/interlock), on Windows %LocalAppData%\interlock. A missing directory is created,
// with mode 0700.
//
// The parameter prefix sets [Options].Prefix.
package file

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/storekit"
	"github.com/interlock-go/lock/internal/storekit/checkup"
)

// Options has the settings of the store.
type Options struct {
	// Dir is the directory of the lock files, as an absolute path. It is created if it is
	// missing. "" means the default directory: see the package comment.
	Dir string

	// Prefix separates locks: Lockers with different prefixes never exclude each other.
	Prefix string
}

// New returns a Locker whose locks are files in a directory.
func New(ctx context.Context, o Options, opts ...lock.SetupOption) (lock.Locker, error) {
	s, err := NewBackend(ctx, o)
	if err != nil {
		return nil, err
	}
	return storekit.NewLocker(s, opts)
}

// NewBackend returns the store that [New] uses, for [lock.New]. It creates the directory if
// necessary, and returns [lock.ErrUnsupported] for a network file system.
func NewBackend(ctx context.Context, o Options) (driver.Store, error) {
	s, err := newStore(ctx, o)
	if err != nil {
		return nil, err
	}
	return s, nil
}

func newStore(ctx context.Context, o Options) (*store, error) {
	if ctx == nil {
		return nil, fmt.Errorf("%w: nil context", lock.ErrInvalid)
	}
	dir := o.Dir
	if dir == "" {
		var err error
		if dir, err = defaultDir(); err != nil {
			return nil, err
		}
	}
	if strings.ContainsRune(dir, 0) {
		return nil, fmt.Errorf("%w: lock directory %q contains a zero byte", lock.ErrInvalid, dir)
	}
	if !filepath.IsAbs(dir) {
		return nil, fmt.Errorf("%w: lock directory %q must be an absolute path", lock.ErrInvalid, dir)
	}
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	dir = filepath.Clean(dir)
	readOnly := checkup.IsReadOnly(ctx)
	if !readOnly {
		if err := makeDir(dir); o.Dir == "" && errors.Is(err, fs.ErrPermission) {
			return nil, noDefault(err) // the home of a service's user often does not exist
		} else if err != nil {
			return nil, classifyOpenError(err)
		}
	}
	s, err := storeAt(dir)
	if err != nil {
		return nil, err
	}
	s.prefix = o.Prefix
	if !readOnly {
		s.sweep()
	}
	return s, nil
}

// storeAt returns the store of a directory, which need not exist. It writes nothing.
func storeAt(dir string) (*store, error) {
	existing, err := nearestDir(dir)
	if err != nil {
		return nil, classifyOpenError(err)
	}
	kind, err := fileSystem(existing)
	if err != nil {
		return nil, classifyOpenError(fmt.Errorf("identify the file system of %s: %w", dir, err))
	}
	return storeOn(kind, dir)
}

// storeOn returns the store for a directory on a file system of that kind.
func storeOn(kind fileSystemKind, dir string) (*store, error) {
	s := &store{dir: dir, fencing: lock.FencingDurable, now: time.Now}
	switch {
	case kind.remote:
		return nil, fmt.Errorf("%w: %s is on a network file system (%s), where flock may not exclude other hosts; use a local directory or a lock server", lock.ErrUnsupported, dir, kind.name)
	case kind.volatile:
		s.fencing = lock.FencingVolatile
	}
	return s, nil
}
