package testserver

import (
	"archive/tar"
	"errors"
	"io"
	"math"
	"os"
	"path/filepath"
	"sync"

	"github.com/interlock-go/lock/internal/harness/child"
)

// initdbResults has, for each folder of Postgres programs, a tar archive of what its initdb
// creates. Unpacking that takes a tenth of the processor time of initdb. The archives are open
// files without a name, so they vanish with the process.
var initdbResults = struct {
	sync.Mutex
	archives map[string]*os.File
}{archives: make(map[string]*os.File)}

// initOrCopy creates the folder data: with initdb the first time, and as a copy of that later.
func initOrCopy(bin, data string, owner *child.User, initdb func() error) (err error) {
	initdbResults.Lock()
	if archive := initdbResults.archives[bin]; archive != nil {
		initdbResults.Unlock()
		return unpack(io.NewSectionReader(archive, 0, math.MaxInt64), data, owner)
	}
	defer initdbResults.Unlock()
	if err := initdb(); err != nil {
		return err
	}
	initdbResults.archives[bin], err = pack(data)
	return err
}

func pack(dir string) (*os.File, error) {
	archive, err := os.CreateTemp("", "interlock-initdb-")
	if err != nil {
		return nil, err
	}
	_ = os.Remove(archive.Name()) // Windows refuses, and keeps the file
	w := tar.NewWriter(archive)
	if err := errors.Join(w.AddFS(os.DirFS(dir)), w.Close()); err != nil {
		return nil, errors.Join(err, archive.Close())
	}
	return archive, nil
}

// unpack creates dir with what pack wrote, accessible to the owner only.
func unpack(archive io.Reader, dir string, owner *child.User) error {
	if err := errors.Join(os.Mkdir(dir, 0o700), owner.Own(dir)); err != nil {
		return err
	}
	for r := tar.NewReader(archive); ; {
		header, err := r.Next()
		if errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		path := filepath.Join(dir, header.Name)
		if header.Typeflag == tar.TypeDir {
			err = os.Mkdir(path, 0o700)
		} else {
			err = createFrom(path, r)
		}
		if err := errors.Join(err, owner.Own(path)); err != nil {
			return err
		}
	}
}

func createFrom(path string, content io.Reader) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(f, content)
	return errors.Join(err, f.Close())
}
