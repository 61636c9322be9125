package mysql

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"strconv"
)

// newMark returns a name for the lock that shows whether a server has a connection.
func newMark() string { return "interlock-session/" + rand.Text() }

// lockName returns the name of a lock at the server. The name is hashed, since the server
// allows 64 characters, and ignores their case.
func lockName(prefix, name string) string {
	head, salt := nameParts(prefix)
	sum := sha256.Sum256([]byte(salt + name))
	return head + hex.EncodeToString(sum[:nameHashLen])
}

const nameHashLen = 20

// nameParts returns what comes before the hash, and what is hashed before the name.
func nameParts(prefix string) (head, salt string) {
	if prefix == "" {
		return "interlock/", ""
	}
	return "interlock:", strconv.Itoa(len(prefix)) + ":" + prefix // another head, since an unprefixed name may be any bytes
}
