package slot

import (
	"strconv"
	"strings"

	"github.com/interlock-go/lock/internal/base/ulid"
)

const (
	// maxUserName is lock.MaxNameLen. Users may choose any bytes, so only a longer name cannot
	// collide with theirs.
	maxUserName = 512
	separator   = ":slot:"
	// holderIDLen is how much of a claim's ID its parts inherit: the time and 50 random bits.
	holderIDLen = 20
)

// Name returns the name of the lock for one slot of a semaphore. It is a stored format.
func Name(name string, number int) string { return internalName(name, strconv.Itoa(number)) }

// Prefix returns how the names of a semaphore's internal locks begin.
func Prefix(name string) string { return name + separator }

func internalName(name, suffix string) string {
	name = Prefix(name) + suffix
	return name + strings.Repeat(".", max(maxUserName+1-len(name), 0))
}

// IsInternal reports whether a lock belongs to a [Numbered] semaphore.
func IsInternal(name string) bool { return len(name) > maxUserName }

// Base returns the semaphore that an internal lock belongs to, and any other name unchanged.
func Base(name string) string {
	if IsInternal(name) {
		name, _, _ = strings.CutLast(name, separator)
	}
	return name
}

// SameHolder reports whether two claim IDs belong to locks that were taken for one slot.
func SameHolder(a, b string) bool {
	return len(a) > holderIDLen && len(a) == len(b) && a[:holderIDLen] == b[:holderIDLen]
}

func partID(id string) string { return id[:min(len(id), holderIDLen)] + ulid.New()[holderIDLen:] }
