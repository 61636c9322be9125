package file

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
)

// The record of a job's last success is a file with two slots, like a counter, whose token is
// the scheduled time, or 0 for none. It is written in place, under its flock: in a sticky
// directory, a user may neither replace nor remove another's file.

var _ driver.Recorder = (*store)(nil)

// A writer tries the flock of a record every successPoll, for successTimeout.
const (
	successPoll    = 2 * time.Millisecond
	successTimeout = 5 * time.Second
)

// ReadRecord implements [driver.Recorder].
func (s *store) ReadRecord(ctx context.Context, name string) (int64, error) {
	if err := ctx.Err(); err != nil {
		return 0, classifyError(err)
	}
	path := s.successPath(name)
	c, err := readCounter(path)
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	if err := checkSuccess(path, name, c, err); err != nil {
		return 0, classifyError(err)
	}
	return c.last.token, nil
}

// RaiseRecord implements [driver.Recorder].
func (s *store) RaiseRecord(ctx context.Context, name string, millis int64) error {
	return s.changeSuccess(ctx, name, func(f *os.File) error {
		c, err := readContent(f)
		if err := checkSuccess(f.Name(), name, c, err); err != nil {
			return err
		}
		if c.last.token >= millis {
			return f.Sync() // its writer may have been killed before that
		}
		return writeSuccess(f, c.free, name, millis)
	})
}

// RemoveRecord implements [driver.Recorder].
func (s *store) RemoveRecord(ctx context.Context, name string) error {
	path := s.successPath(name)
	switch info, err := os.Lstat(path); {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err == nil && !info.Mode().IsRegular():
		return classifyError(os.Remove(path))
	}
	return s.changeSuccess(ctx, name, func(f *os.File) error {
		if removesOpen && os.Remove(path) == nil {
			return nil
		}
		c, _ := readContent(f) // the older slot is cleared first, so that it never becomes the record
		if err := writeSuccess(f, c.free, name, 0); err != nil {
			return err
		}
		return writeSuccess(f, 1-c.free, name, 0)
	})
}

// changeSuccess calls change with the flock on a record's file, and then syncs the directory.
func (s *store) changeSuccess(ctx context.Context, name string, change func(*os.File) error) error {
	f, err := s.lockSuccess(ctx, name)
	if err != nil {
		return classifyError(err)
	}
	err = change(f)
	_ = unFlock(f) // a child process that is being started has a copy of f
	_ = f.Close()
	if err == nil {
		err = syncParent(f.Name())
	}
	return classifyError(err)
}

// lockSuccess opens a record's file and takes its flock. It creates the file if necessary.
func (s *store) lockSuccess(ctx context.Context, name string) (*os.File, error) {
	path := s.successPath(name)
	for began := time.Now(); ctx.Err() == nil; {
		f, err := openExisting(path, os.O_RDWR|noFollow|noBlock)
		if errors.Is(err, fs.ErrNotExist) {
			none, err := record{name: name}.encode()
			if err == nil {
				err = s.create(path, append(none, make([]byte, slotSize)...))
			}
			if err != nil {
				return nil, err
			}
			continue
		}
		if err != nil {
			return nil, err
		}
		locked, err := (&claimState{path: path, flocked: f}).lock()
		if locked {
			return f, nil
		}
		_ = f.Close()
		if err != nil && !errors.Is(err, errRemoved) {
			return nil, err
		}
		if time.Since(began) > successTimeout {
			return nil, fmt.Errorf("another process has the flock on %s, and may be stopped", path)
		}
		time.Sleep(successPoll)
	}
	return nil, ctx.Err()
}

// checkSuccess returns an error unless c, which was read with the result err, is a record of name.
func checkSuccess(path, name string, c content, err error) error {
	if errors.Is(err, errCorrupt) || err == nil && (c.last.name != name || c.last.token > driver.MaxRecord) {
		return fmt.Errorf("%w: malformed record in %s; remove it with interlock forget", lock.ErrRefused, path)
	}
	return err
}

func writeSuccess(f *os.File, slot int, name string, millis int64) error {
	text, err := record{token: millis, name: name}.encode()
	if err != nil {
		return err
	}
	if _, err := f.WriteAt(text, int64(slot*slotSize)); err != nil {
		return err
	}
	return f.Sync()
}
