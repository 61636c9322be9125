package redisconn

import (
	"fmt"
	"strings"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/detail"
	"github.com/interlock-go/lock/internal/base/escape"
)

// DefaultPrefix is the start of keys and channels if the user sets none.
const DefaultPrefix = "interlock:"

const maxPrefixLen = 128

// Keys are the keys of one lock at a server. They share a hash tag, and so a slot of a
// Cluster. In package redis they are:
//
//	prefix{name}                the lock: "<id> <token> <owner>"
//	prefix{name}:queue          the waiters' ids, in the order in which they came
//	prefix{name}:queue:waiters  id → "<deadline> <offer> <others> <number> <channel> <owner>"
//
// The name is percent-encoded, with its braces. So it ends at the closing brace, and no
// two names have the same keys.
type Keys struct{ Lock, Queue, Waiters string }

const (
	queueSuffix   = ":queue"
	waitersSuffix = ":queue:waiters"
	voidSuffix    = ":void"
)

// Base returns the common start of the lock's auxiliary keys. Without raw keys it is Lock.
func (k Keys) Base() string { return strings.TrimSuffix(k.Queue, queueSuffix) }

// Void returns the key that lists the claims that were abandoned without an answer: a copy of
// their request may still arrive. The scores say when they may be forgotten, in ms of the
// server's clock.
func (k Keys) Void() string { return k.Base() + voidSuffix }

// Holders returns the key that lists the holders of a shared lock or semaphore.
func (k Keys) Holders() string { return k.Base() + ":holders" }

// Record returns the key with the last success of the job that has the lock's name.
func (k Keys) Record() string { return k.Base() + ":record" }

// KeysOf returns the keys of a name. They share the memory of one string.
func KeysOf(prefix, name string) Keys {
	all := prefix + "{" + escape.KeyPath(name) + "}" + waitersSuffix
	n := len(all) - len(waitersSuffix)
	return Keys{all[:n], all[:n+len(queueSuffix)], all}
}

// CheckPrefix refuses a prefix with which the keys of a lock would not share a slot:
// after an empty pair of braces, Redis hashes the whole key.
func CheckPrefix(prefix string) error {
	if len(prefix) > maxPrefixLen {
		return detail.Errorf(driver.ErrInvalid, "prefix of %d bytes exceeds the maximum of %d", len(prefix), maxPrefixLen)
	}
	if _, after, found := strings.Cut(prefix, "{"); found && strings.HasPrefix(after, "}") {
		return detail.Errorf(driver.ErrInvalid, "prefix %q has empty braces, which would put a lock's keys into different hash slots", prefix)
	}
	return nil
}

// rawMarker is in every auxiliary key of a raw Keyspace and in no lock's key, which keeps
// auxiliary keys apart from both locks and application data.
const rawMarker = "~interlock"

// Keyspace maps lock names to keys.
type Keyspace struct {
	Prefix string
	Raw    bool // a lock's key is exactly Prefix + name
}

// NewKeyspace returns the Keyspace for a store's options. An empty prefix is DefaultPrefix,
// unless raw is set.
func NewKeyspace(prefix string, raw bool) (Keyspace, error) {
	if prefix == "" && !raw {
		prefix = DefaultPrefix
	}
	ks := Keyspace{prefix, raw}
	return ks, ks.CheckName("")
}

// CheckName rejects a name whose raw key could be an auxiliary key.
func (ks Keyspace) CheckName(name string) error {
	if ks.Raw && strings.Contains(ks.Prefix+name, rawMarker) {
		return detail.Errorf(driver.ErrInvalid, "with raw keys, prefix and name must not contain %q", rawMarker)
	}
	return nil
}

// Internal returns the prefix of channels, and of keys that belong to no single lock.
func (ks Keyspace) Internal() string {
	if ks.Raw {
		return ks.Prefix + rawMarker + ":"
	}
	return ks.Prefix
}

// Namespace returns the result of driver.Detacher's method for the Keyspace in a database.
func (ks Keyspace) Namespace(db int) string {
	return fmt.Sprintf("db=%d raw_keys=%t prefix=%s", db, ks.Raw, ks.Prefix)
}

// Keys returns the keys of a name, which share a hash slot. Raw auxiliary keys depend on the
// lock's key alone, so clients that split it differently into prefix and name agree on them.
func (ks Keyspace) Keys(name string) Keys {
	if !ks.Raw {
		return KeysOf(ks.Prefix, name)
	}
	key := ks.Prefix + name
	base := key + rawMarker
	if !strings.ContainsAny(key, "{}") {
		base += "{" + key + "}"
	} else if hashTag(key) == key { // stray braces: only a leading tag can select the slot
		base = rawMarker + "{" + slotTags()[HashSlot(key)] + "}" + base
	}
	waiters := base + waitersSuffix
	return Keys{key, waiters[:len(base)+len(queueSuffix)], waiters}
}

// name returns the name of the lock whose key matched pattern.
func (ks Keyspace) name(key string) (string, bool) {
	name := strings.TrimPrefix(key, ks.Prefix)
	if ks.Raw {
		return name, name != "" && ks.CheckName(name) == nil
	}
	return escape.DecodePercent(strings.TrimSuffix(strings.TrimPrefix(name, "{"), "}"))
}

// pattern returns the SCAN pattern for the locks whose names begin with start.
func (ks Keyspace) pattern(start string) string {
	quote := strings.NewReplacer(`\`, `\\`, "*", `\*`, "?", `\?`, "[", `\[`).Replace
	if ks.Raw {
		return quote(ks.Prefix+start) + "*"
	}
	return quote(ks.Prefix) + "{" + escape.KeyPath(start) + "*}"
}
