package redisconn

import (
	"strconv"
	"strings"
	"sync"
)

// HashSlots is the number of hash slots of a Cluster.
const HashSlots = 16384

// HashSlot returns the slot of a key in a Cluster.
func HashSlot(key string) uint16 {
	var crc uint16 // CRC-16/XMODEM
	for _, c := range []byte(hashTag(key)) {
		crc ^= uint16(c) << 8
		for range 8 {
			carry := crc&0x8000 != 0
			crc <<= 1
			if carry {
				crc ^= 0x1021
			}
		}
	}
	return crc % HashSlots
}

// hashTag returns the part of a key that a Cluster hashes.
func hashTag(key string) string {
	if _, after, opened := strings.Cut(key, "{"); opened {
		if tag, _, closed := strings.Cut(after, "}"); closed && tag != "" {
			return tag
		}
	}
	return key
}

// SlotTags returns for each hash slot the smallest base 36 number that puts prefix{number} into
// it. prefix must have no hash tag of its own. The search tries about 170,000 numbers.
func SlotTags(prefix string) []string {
	tags := make([]string, HashSlots)
	for n, missing := uint64(0), HashSlots; missing > 0; n++ {
		tag := strconv.FormatUint(n, 36)
		if s := HashSlot(prefix + "{" + tag + "}"); tags[s] == "" {
			tags[s] = tag
			missing--
		}
	}
	return tags
}

var slotTags = sync.OnceValue(func() []string { return SlotTags("") })
