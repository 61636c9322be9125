package postgres

import (
	"math/bits"
	"math/rand/v2"
	"strconv"
)

// newLivenessKey returns the key of a lock that a session holds for as long as it exists. The server
// frees the locks of a closing session in the order of its lock table's 16 partitions. The liveness key
// is in the first partition, so a waiter that acquires any other lock of that session can see that the
// session has ended.
func newLivenessKey(database string) int64 {
	for {
		if livenessKey := rand.Int64N(1 << 62); isLivenessKey(database, livenessKey) {
			return livenessKey
		}
	}
}

// isLivenessKey tells liveness keys from the two-number locks of other programs, whose numbers are rarely
// both large. A mistake costs one needless lock delay.
func isLivenessKey(database string, livenessKey int64) bool {
	oid, _ := strconv.ParseUint(database, 10, 32)
	key1, key2 := uint32(livenessKey>>31), uint32(livenessKey&(1<<31-1))
	return min(key1, key2) >= 1<<10 && freedFirst(uint32(oid), key1, key2, 2)
}

// freedFirst reports whether an advisory lock is in the first partition on every server version. arity
// is 1 for a bigint key and 2 for a pair. The hash includes the lock tag type, which is 9 before
// PostgreSQL 14 and 10 since.
func freedFirst(database, key1, key2, arity uint32) bool {
	const userLockMethod = 2
	inFirstPartition := func(tagType uint32) bool {
		return hashOf([4]uint32{database, key1, key2, arity | tagType<<16 | userLockMethod<<24})%16 == 0
	}
	return inFirstPartition(9) && inFirstPartition(10)
}

// hashOf returns the server's hash of 16 bytes (hash_bytes, which is Jenkins' lookup3).
func hashOf(k [4]uint32) uint32 {
	rot := bits.RotateLeft32
	a := uint32(0x9e3779b9 + 16 + 3923095)
	b, c := a+k[1], a+k[2]
	a += k[0]

	a, c = a-c^rot(c, 4), c+b
	b, a = b-a^rot(a, 6), a+c
	c, b = c-b^rot(b, 8), b+a
	a, c = a-c^rot(c, 16), c+b
	b, a = b-a^rot(a, 19), a+c
	c, b = c-b^rot(b, 4), b+a

	a += k[3]

	c = (c ^ b) - rot(b, 14)
	a = (a ^ c) - rot(c, 11)
	b = (b ^ a) - rot(a, 25)
	c = (c ^ b) - rot(b, 16)
	a = (a ^ c) - rot(c, 4)
	b = (b ^ a) - rot(a, 14)
	return (c ^ b) - rot(b, 24)
}
