package lease

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"strings"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/escape"
)

const defaultPrefix = "interlock"

// MaxPrefixLen is the longest prefix, in bytes.
const MaxPrefixLen = 128

// CheckPrefix returns ErrInvalid if a prefix is too long.
func CheckPrefix(prefix string) error {
	if len(prefix) > MaxPrefixLen {
		return fmt.Errorf("%w: prefix of %d bytes is above the maximum of %d", driver.ErrInvalid, len(prefix), MaxPrefixLen)
	}
	return nil
}

// Key returns the key of a lock: printable ASCII, at most 1,921 bytes. The key of a name's
// beginning is the beginning of its key.
func Key(prefix, name string) string {
	return escape.KeySegment(cmp.Or(prefix, defaultPrefix)) + "/" + escape.KeyPath(name)
}

// SuccessKey returns the key of a job's record, at most 1,929 bytes. No encoded prefix has a
// tilde, so it is the key of no lock, and List does not find it.
func SuccessKey(prefix, name string) string {
	return strings.Replace(Key(prefix, name), "/", "~success/", 1)
}

// HashLen is the length of what replaces the end of a key that is longer than Config.MaxKeyLen.
const HashLen = len("~~") + 32

// storedKey returns the key that the backend gets. No other key has two tildes.
func (c *Config) storedKey(key string) string {
	if c.MaxKeyLen == 0 || len(key) <= c.MaxKeyLen {
		return key
	}
	return fmt.Sprintf("%s~~%.16x", c.StoredPrefix(key), sha256.Sum256([]byte(key)))
}

// StoredPrefix returns what the backend's keys begin with, for all keys that begin with prefix.
func (c *Config) StoredPrefix(prefix string) string {
	if c.MaxKeyLen == 0 {
		return prefix
	}
	return prefix[:min(len(prefix), c.MaxKeyLen-HashLen)]
}

func nameOf(key string) (string, bool) {
	_, name, _ := strings.Cut(key, "/")
	return escape.DecodePercent(name)
}
