// Package label encodes a leader's owner label and term, for stores that keep no data. Such a
// store represents the bytes as further locks of the holder's session, so they end with it and
// need no table. A reader may see only some of those locks, which a checksum detects. Mutual
// exclusion does not depend on them. docs/internals/format.md has the format.
package label

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/ulid"
)

const (
	// HeaderLen is how many bytes [Len] needs.
	HeaderLen = 2
	// MaxLen is the length of the encoding of the longest owner label.
	MaxLen = overhead + 256

	termLen  = 8
	overhead = HeaderLen + termLen + crc32.Size
)

// Encode returns the label of a claim. key is the name of its lock at the server.
func Encode(key string, c *driver.Claim) []byte {
	term := uint64(max(ulid.Time(c.ID).UnixMilli(), 0))<<16 | uint64(uint16(crc32.ChecksumIEEE([]byte(c.ID))))
	b := binary.BigEndian.AppendUint16(nil, uint16(overhead+len(c.Owner)))
	b = append(binary.BigEndian.AppendUint64(b, term), c.Owner...)
	return binary.BigEndian.AppendUint32(b, checksum(key, b))
}

// Len returns the length of the label that begins with header, or 0 if none does.
func Len(header []byte) int {
	if len(header) < HeaderLen {
		return 0
	}
	if n := int(binary.BigEndian.Uint16(header)); n >= overhead && n <= MaxLen {
		return n
	}
	return 0
}

// Decode sets the Owner and Since of e, and appends a space and the term to its ID, if b begins
// with a whole label of the lock key.
func Decode(key string, b []byte, e *driver.Entry) {
	n := Len(b)
	if n == 0 || n > len(b) {
		return
	}
	b, sum := b[:n-crc32.Size], binary.BigEndian.Uint32(b[n-crc32.Size:])
	if sum != checksum(key, b) {
		return
	}
	term := binary.BigEndian.Uint64(b[HeaderLen:])
	e.ID += fmt.Sprintf(" %x", term)
	e.Owner, e.Since = string(b[HeaderLen+termLen:]), time.UnixMilli(int64(term>>16))
}

func checksum(key string, b []byte) uint32 { return crc32.ChecksumIEEE(append([]byte(key), b...)) }
