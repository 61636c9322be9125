package pgkeys

import (
	"encoding/binary"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/storekit/label"
)

// A label or a stamp is shown as shared advisory locks of two 32-bit numbers. From its highest bit, such
// a pair contains the lock's tag, a 7-bit index, and four bytes of the label.
const (
	labelTagShift = 39
	// MaxLabel is the most numbers that a label and its stamp can take.
	MaxLabel   = 1 << (labelTagShift - 32)
	stampIndex = MaxLabel - 1
)

const _ uint = 4*stampIndex - label.MaxLen // the longest label ends before the stamp

// IsLabelSQL is a condition on a row l of pg_locks: it is part of a label, or a stamp.
const IsLabelSQL = "l.objsubid = 2 AND l.mode = 'ShareLock' AND l.classid::bigint >> 31 = 1"

// IsStampSQL is a condition on a row of pg_lock_status(): it is a stamp.
var IsStampSQL = "objsubid = 2 AND mode = 'ShareLock' AND classid::bigint >> 31 = 1 AND classid::bigint % " +
	strconv.Itoa(MaxLabel) + " = " + strconv.Itoa(stampIndex)

// MatchLabelSQL returns a condition on a row l of pg_locks: it has the tag that the expression tag yields.
func MatchLabelSQL(tag string) string {
	return fmt.Sprintf("l.objsubid = 2 AND l.classid::bigint << 32 >> %d = %s::bigint", labelTagShift, tag)
}

// LabelTag returns the high bits that all label numbers of a lock share. It is negative, unlike liveness
// keys and the numbers that other programs usually choose.
func LabelTag(key int64) int64 {
	return (deriveKey("interlock label\x00", key) | -1<<63) >> labelTagShift
}

// Label encodes a claim's label as keys of advisory locks.
func Label(key int64, c *driver.Claim) (numbers []int64) {
	for chunk := range slices.Chunk(label.Encode(strconv.FormatInt(key, 10), c), 4) {
		var data [4]byte
		copy(data[:], chunk)
		index := int64(len(numbers))
		numbers = append(numbers, LabelTag(key)<<labelTagShift|index<<32|int64(binary.BigEndian.Uint32(data[:])))
	}
	return numbers
}

// DecodeLabel completes the entry of a lock from the label numbers of its session.
func DecodeLabel(key int64, numbers []int64, e *driver.Entry) {
	if len(numbers) == 0 {
		return
	}
	var b [4 * MaxLabel]byte
	tag := LabelTag(key)
	for _, n := range numbers {
		if n>>labelTagShift == tag {
			index := n >> 32 & (MaxLabel - 1)
			binary.BigEndian.PutUint32(b[4*index:], uint32(n))
		}
	}
	label.Decode(strconv.FormatInt(key, 10), b[:], e)
	e.HeldFor = HeldFor(key, numbers)
}

// Stamp returns the number that shows since when a lock is held.
func Stamp(key int64, granted time.Time) int64 {
	return LabelTag(key)<<labelTagShift | stampIndex<<32 | int64(label.StampOf(granted))
}

// HeldFor returns how long a session with these label numbers has held the lock key, or 0 if
// it does not show that. Of several readers, the oldest counts.
func HeldFor(key int64, numbers []int64) (heldFor time.Duration) {
	if len(numbers) == 0 {
		return 0
	}
	head := Stamp(key, time.Time{}) >> 32
	for _, n := range numbers {
		if n>>32 == head {
			heldFor = max(heldFor, label.Stamp(n).HeldFor())
		}
	}
	return heldFor
}
