package postgres

import (
	"encoding/binary"
	"testing"
)

// The server has no function that hashes a lock, but it hashes texts as it does locks.
func TestHashIsTheServers(t *testing.T) {
	t.Parallel()
	admin := poolOf(t, databaseFor(t).URL())
	for _, s := range []string{"0123456789abcdef", "the lock's hash ", "~~~~~~~~~~~~~~~~"} {
		var k [4]uint32
		for i := range k {
			k[i] = binary.LittleEndian.Uint32([]byte(s)[4*i:])
		}
		var want int32
		must(t, admin.QueryRow(t.Context(), "SELECT hashtext($1)", s).Scan(&want))
		if got := int32(hashOf(k)); got != want {
			t.Errorf("%q: %d, the server says %d", s, got, want)
		}
	}
}

func TestNewLivenessKey_AnyServerVersion_IsInTheFirstPartition(t *testing.T) {
	const partitions = 16 // the server's NUM_LOCK_PARTITIONS
	for range 50 {
		key := newLivenessKey("5")
		for _, kind := range []uint32{0x02_09_0002, 0x02_0a_0002} { // a LOCKTAG's method, type and fourth field
			if got := hashOf([4]uint32{5, uint32(key >> 31), uint32(key & (1<<31 - 1)), kind}) % partitions; got != 0 {
				t.Fatalf("key %d is in partition %d", key, got)
			}
		}
	}
}
