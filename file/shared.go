package file

import (
	"cmp"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/interlock-go/lock/driver"
)

// Each reader has its own file, in a folder beside the lock's file:
//
//	HASH.lock               belongs to the writer, which has the lock or waits for the readers to leave
//	HASH.readers/ID.lock    belongs to a reader
//
// A reader creates its file first, and then checks whether the lock's file is taken. A
// writer takes the lock's file first, and then looks for readers. So if both come at
// once, at least one sees the other. If both do, the reader gives way.

// acquireShared takes the lock for a reader.
func (s *store) acquireShared(c *driver.Claim, w *waiter) (_ *claimState, rival holder, err error) {
	alone := s.path(c.Name)
	if rival, busy, err := s.busy(alone, w); busy || err != nil {
		return nil, rival, err
	}
	l, _, err := s.lockFile(c.Name, filepath.Join(s.folder(c.Name), c.ID+".lock"), nil)
	if err == nil && l == nil {
		err = errRemoved // a writer took the new file for a dead reader's
	}
	if err != nil {
		return nil, holder{}, err
	}
	if _, taken, err := s.flocked(alone, w); taken || err != nil {
		l.close() // at once, since a writer may be waiting for that
		return nil, holder{}, cmp.Or(err, errRemoved)
	}
	l.label(c.Owner)
	held.add(l)
	return l, holder{}, nil
}

// findReader looks for a live reader, and removes the files of dead ones. If there is a live
// one, w is notified when it leaves.
func (s *store) findReader(folder string, w *waiter) (rival holder, found bool, err error) {
	files, err := os.ReadDir(folder)
	if errors.Is(err, fs.ErrNotExist) {
		return holder{}, false, nil
	}
	for _, f := range files {
		if is, _ := filepath.Match(readerFile, f.Name()); !is {
			continue
		}
		path := filepath.Join(folder, f.Name())
		rival, found, err := s.busy(path, w)
		if found || err != nil && !errors.Is(err, errRemoved) {
			return rival, found, err
		}
	}
	_ = os.Remove(folder) // fails if a new reader has come
	return holder{}, false, err
}

// busy reports whether somebody has the lock with a file, and returns the holder.
// For a try it looks twice: another busy may have the flock for a moment. It looks more
// often while there is no label: then a reader does not have the lock yet, and may give way.
// A waiter need not, since it comes again.
func (s *store) busy(path string, w *waiter) (rival holder, busy bool, err error) {
	for tries := range 10 {
		rival, busy, err = s.flocked(path, w)
		if w != nil || !busy || tries > 0 && rival.owner != "" {
			break
		}
		time.Sleep(time.Millisecond)
	}
	return rival, busy, err
}

// flocked reports whether the flock on a file is taken, and returns the holder. If
// it is free, a dead process left the file, and flocked removes it.
func (s *store) flocked(path string, w *waiter) (rival holder, taken bool, err error) {
	f, err := openExisting(path, os.O_RDONLY|noFollow|noBlock)
	if errors.Is(err, fs.ErrNotExist) {
		return holder{}, false, nil
	}
	if err != nil {
		return holder{}, false, err
	}
	if w != nil {
		s.waiters.add(path, w) // before trying the flock, as in lockFile
	}
	l := &claimState{store: s, path: path, flocked: f}
	free, err := l.lock()
	rival = readHolder(f)
	l.close()
	return rival, err == nil && !free, err
}

// makeFolder creates a folder for readers if there is none, with the permissions of the
// lock directory.
func (s *store) makeFolder(path string, dir fs.FileInfo) error {
	if _, err := os.Lstat(path); err == nil {
		return nil
	}
	temp, err := os.MkdirTemp(s.dir, newFile)
	if err != nil {
		return err
	}
	defer os.Remove(temp) //nolint:errcheck // it has been renamed by then
	f, err := openNewFolder(temp)
	if err != nil {
		return err
	}
	err = setPermissions(f, 0o700|dir.Mode()&fs.ModeSticky, dir)
	_ = f.Close() // Windows renames no open folder
	if err != nil {
		return err
	}
	_ = os.Rename(temp, path) // fails if another process has created one with a reader in it
	return nil
}
