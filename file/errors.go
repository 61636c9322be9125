package file

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"syscall"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/storekit/errclass"
)

var (
	errRemoved    = errors.New("lock file was removed or replaced") // an open file is no longer the one at its path
	errNotRegular = errors.New("not a regular file")
	errOverflow   = errors.New("token counter overflow")
)

func failedAnswer(err error) driver.Answer {
	if errors.Is(err, errRemoved) {
		return driver.Answer{State: driver.Gone, Err: fmt.Errorf("%w: %w", driver.ErrTaken, err)}
	}
	return driver.Answer{Err: classifyError(err)}
}

// classifyError marks an error as permanent or temporary.
func classifyError(err error) error { return errclass.Classify(err, isPermanent) }

// isPermanent reports whether an error lasts until somebody repairs the directory or its rights.
// A disk that is full, read-only or failing is temporary.
func isPermanent(err error) bool {
	return slices.ContainsFunc([]error{
		fs.ErrPermission, errors.ErrUnsupported, errCorrupt, errOverflow, errNotRegular,
		syscall.ELOOP, syscall.ENOTDIR, syscall.EISDIR, syscall.ENAMETOOLONG,
	}, func(permanent error) bool { return errors.Is(err, permanent) })
}

// classifyOpenError is classifyError for Open, where a place in which no directory can be created is
// a mistake too.
func classifyOpenError(err error) error {
	return errclass.Classify(err, func(err error) bool {
		return isPermanent(err) || errors.Is(err, syscall.EROFS) || errors.Is(err, fs.ErrNotExist)
	})
}
