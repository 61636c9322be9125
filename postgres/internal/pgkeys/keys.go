// Package pgkeys maps names and labels to the numbers of advisory locks. It sends nothing. The numbers
// are a stored format: see docs/internals/format.md.
package pgkeys

import (
	"crypto/sha256"
	"encoding/binary"
	"strconv"
	"strings"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/contract"
	"github.com/interlock-go/lock/internal/storekit/slot"
)

// Name returns the name that stands for a key itself: see postgres.Key.
func Name(key int64) string { return NamePrefix + strconv.FormatInt(key, 10) + ")" }

// NamePrefix begins the result of Name.
const NamePrefix = "postgres.Key("

// Lock returns the key of a name's advisory lock. Every release must compute the same key, or two
// releases would not exclude each other.
func Lock(prefix, name string) int64 {
	if base := slot.Base(name); base != name {
		index, err := strconv.ParseInt(leadingDigits(strings.TrimPrefix(name, slot.Prefix(base))), 10, 64)
		if err != nil {
			index = SlotMask // the gate
		}
		return FirstSlot(Lock(prefix, base)) | index
	}
	if n, ok := parseRawKey(name); ok {
		return n
	}
	if n, ok := contract.CheckNumber(name); ok {
		return checkBlock | int64(n)
	}
	input := make([]byte, 0, 128)
	input = append(input, prefix...)
	input = append(input, 0)
	input = append(input, name...)
	sum := sha256.Sum256(input)
	return int64(binary.BigEndian.Uint64(sum[:]))
}

// parseRawKey is the inverse of [Name]. It rejects other spellings of a number, such as "+1".
func parseRawKey(name string) (n int64, ok bool) {
	digits, ok := strings.CutPrefix(name, NamePrefix)
	if !ok {
		return 0, false
	}
	n, err := strconv.ParseInt(strings.TrimSuffix(digits, ")"), 10, 64)
	return n, err == nil && Name(n) == name
}

// Queue returns the key of the queue lock, which orders the waiters for a lock.
func Queue(key int64) int64 { return deriveKey("interlock queue\x00", key) }

// SlotMask covers the bits in which the keys of one semaphore's slots and gate differ.
const SlotMask = 1<<10 - 1

const _ uint = SlotMask - driver.MaxNumberedSlots // all slots fit below the gate

// FirstSlot returns the key of a semaphore's first slot. It depends only on the lock's key, so
// that List and Revoke recognize slots without the name.
func FirstSlot(key int64) int64 { return deriveKey("interlock slots\x00", key) &^ SlotMask }

// checkBlock is the first key of the locks of lock.Check. It does not depend on the prefix, so that List
// recognizes those of every Locker.
var checkBlock = deriveKey("interlock check\x00", 0) &^ (contract.CheckNames - 1)

// IsCheck reports whether key is that of a lock of lock.Check.
func IsCheck(key int64) bool { return key&^(contract.CheckNames-1) == checkBlock }

func deriveKey(purpose string, key int64) int64 {
	sum := sha256.Sum256(binary.BigEndian.AppendUint64(append(make([]byte, 0, 24), purpose...), uint64(key)))
	return int64(binary.BigEndian.Uint64(sum[:]))
}

func leadingDigits(s string) string {
	for i := range len(s) {
		if s[i] < '0' || s[i] > '9' {
			return s[:i]
		}
	}
	return s
}

// MatchSQL returns a condition on a row l of pg_locks: it is about the key that the expression number yields.
func MatchSQL(number string) string {
	return `l.objsubid = 1 AND l.classid::bigint = (` + number + `::bigint >> 32) & 4294967295 AND l.objid::bigint = ` + number + `::bigint & 4294967295`
}
