// Package file locks between the processes of one host, with flock (on Windows, LockFileEx) on
// files in one directory. It needs no server. Importing the package lets [lock.Open] take its
// URLs, and [New] takes [Options] instead.
//
//	locker, err := lock.Open(ctx, "file:///var/lib/report/locks")
//	if err != nil {
//		return err
//	}
//	defer locker.Close()
//	return lock.Do(ctx, locker, "report", func(ctx context.Context, _ *lock.Handle) error {
//		return build(ctx) // ctx ends if the lock is lost
//	})
//
// A lock lasts until it is released or its process ends. It does not expire, so
// [lock.Handle.Deadline] is zero, and a frozen process keeps its lock. Two acquisitions in one
// process exclude each other as two processes do.
//
// Processes exclude each other only if they use the same directory, and each user has a
// separate default directory. Removing the file of a held lock admits a second holder. Network
// file systems are refused where they are detected. Fencing tokens come from counters in the
// directory, so on an in-memory file system they are only [lock.FencingVolatile].
//
// # URL
//
//	file:///var/lib/report/locks    that directory, an absolute path
//	file://                         the default directory
//
//	prefix=NAME                     see Options.Prefix
//
// A URL may also have the parameters of [lock.Open], except grace. A missing directory is
// created with mode 0700. What root creates gets the owner of the directory that it is in. The
// default directory is:
//
//	Linux      ~/.local/state/interlock; for root /var/lib/interlock
//	macOS      ~/Library/Application Support/interlock; for root /var/db/interlock
//	Windows    %LocalAppData%\interlock
//
// It comes from the user's account, or from HOME for a user whom the system does not list. If HOME,
// XDG_STATE_HOME or LocalAppData names another directory, file:// gives [lock.ErrInvalid], because
// the user's processes would not exclude each other.
//
// The manual has the limits, sharing between users, maintenance and errors:
// https://github.com/interlock-go/lock/blob/main/docs/backends/file.md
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
	"github.com/interlock-go/lock/internal/contract"
	"github.com/interlock-go/lock/internal/storekit"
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
	readOnly := contract.IsReadOnly(ctx)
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
