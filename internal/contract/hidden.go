package contract

import (
	"strings"

	"github.com/interlock-go/lock/internal/base/ulid"
)

// IDLen is the length of a claim's ID.
const IDLen = 26

// DetachableMark ends the ID of a claim that was made with Detachable, in place of 30 of its
// 80 random bits. So every store and release keeps the mark without knowing of it.
const DetachableMark = "T1CKET"

// IsDetachable reports whether id, of a claim or an Entry, has the mark.
func IsDetachable(id string) bool {
	return len(id) >= IDLen && strings.HasSuffix(id[:IDLen], DetachableMark) && !ulid.Time(id[:IDLen]).IsZero()
}

// ResumeLockPrefix begins the name of a resume lock.
const ResumeLockPrefix = "interlock-resume:"

// IsResumeLock reports whether name is that of a resume lock.
func IsResumeLock(name string) bool {
	id, ok := strings.CutPrefix(name, ResumeLockPrefix)
	return ok && len(id) == IDLen && IsDetachable(id)
}

// IsHidden reports whether name is that of a lock that package lock takes for itself, and List leaves out.
func IsHidden(name string) bool { return IsResumeLock(name) || isCheck(name) }
