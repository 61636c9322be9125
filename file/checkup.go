package file

import (
	"context"
	"errors"
	"io/fs"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/storekit/checkup"
)

var _ checkup.Patient = (*store)(nil)

// Checkup implements [checkup.Patient].
func (s *store) Checkup(context.Context) ([]checkup.Finding, error) {
	dir, err := nearestDir(s.dir)
	if err != nil {
		return nil, classifyError(err)
	}
	all := append(checkWritable(dir), checkOwners(s.dir)...)
	if s.fencing == lock.FencingVolatile {
		all = append(all, checkup.Finding{Note: true, What: dir + " is in memory", Why: "a reboot loses the token counters and the records of jobs", Mend: "if you need them, use a directory on a disk"})
	}
	const why = "no exclusive lock can be taken without the token counters"
	switch _, err := s.lastToken(); {
	case errors.Is(err, fs.ErrPermission):
		all = append(all, checkup.Unchecked("the token counters: "+err.Error(), why, "run doctor as the user who takes the locks"))
	case err != nil:
		all = append(all, checkup.Finding{Grave: true, What: err.Error(), Why: why, Mend: "restore the file, or remove all counters while no lock is held, which can set tokens back if the clock is behind"})
	}
	return all, nil
}
