// Package etcd keeps locks in etcd 3.4 or newer, over go.etcd.io/etcd/client/v3,
// on one server or a cluster. Its fencing tokens have the strongest level:
// [lock.FencingConsensus].
//
//	import _ "github.com/interlock-go/lock/etcd"
//
//	locker, err := lock.Open(ctx, "etcd://h1:2379,h2:2379,h3:2379")
//
// # How it works
//
// Each acquisition has a key in the queue of its name, and the first in the queue has the
// lock. Taking a free lock is one round trip. The token is the revision that created the
// key. A Locker has one lease per TTL in use and 256 locks.
// A detached lock has a lease of its own, whose time starts again at each restart or
// election. docs/backends/etcd.md says more.
//
// # How it waits
//
// A waiter watches the key before its own. So a release wakes only one waiter, in the order
// in which they came. A waiter that dies or is cut off loses its place after 2 to 3 s,
// whatever its TTL.
//
// # What breaks it
//
// A lock can have two holders, and tokens can go backwards, if etcd loses recent data:
// after a restore from a snapshot, or if most members lose their disks. Then raise
// token_base above the highest token that the storage has seen. The servers' clocks do not
// matter, but their rates do: holders trust a lock for 1 % of the TTL and 100 ms less.
//
// If somebody deletes a lock's key, the next in the queue gets the lock. The holder learns
// of that from its next renewal, within a third of the TTL.
//
// # URL and options
//
//	etcd://user:password@h1:2379,h2:2379    the default port is 2379
//	etcds://…                               the same over TLS
//
//	ca= cert= key=    PEM files, for etcds: the servers' CA; the client's certificate and key
//	prefix=           the beginning of all keys, such as team/app or /team/; or use the URL's path
//	leading_slash=    true to put a slash before a prefix that is given as the path
//
// and those of every Locker: see [lock.Open]. The default prefix is interlock. The TTL is
// in whole seconds, from 2 s (or the shortest that the servers' election timeout allows) to
// 30 days, and cannot be changed while a lock is held. A Locker can use at most four
// different TTLs at a time.
//
// To use your own client, call [New].
//
// # Rights
//
// A user needs readwrite on the range of the prefix.
package etcd

import (
	"context"
	"fmt"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/storekit"
	"github.com/interlock-go/lock/internal/storekit/keyescape"
)

// Options are the settings of the store.
type Options struct {
	// Prefix is the first part of each key, before a slash; "interlock" if empty.
	// Letters, digits and -_.:@+=,/ in any order, at most 128 bytes. Lockers
	// exclude each other only under the same Prefix. Slashes at its ends are dropped.
	Prefix string

	// LeadingSlash puts a slash before the Prefix, for a user with rights on a range such as
	// /team/. Lockers with and without it do not exclude each other.
	LeadingSlash bool
}

const (
	defaultPrefix = "interlock"
	maxPrefixLen  = 128
	maxTTL        = 30 * 24 * time.Hour
	maxTTLs       = 4
)

func (o *Options) check() error {
	if o.Prefix == "" {
		o.Prefix = defaultPrefix
	}
	if len(o.Prefix) > maxPrefixLen {
		return fmt.Errorf("%w: prefix of %d bytes exceeds the maximum of %d", lock.ErrInvalid, len(o.Prefix), maxPrefixLen)
	}
	if i := strings.IndexFunc(o.Prefix, func(r rune) bool { return r > 127 || !keyescape.Plain(byte(r), keyescape.Marks+"/") }); i >= 0 {
		return fmt.Errorf("%w: invalid character %q in prefix; use letters, digits and -_.:@+=,/", lock.ErrInvalid, o.Prefix[i:i+1])
	}
	return nil
}

// keyPrefix returns the beginning of every key.
func (o *Options) keyPrefix() string {
	prefix := strings.Trim(o.Prefix, "/") + "/"
	if o.LeadingSlash && prefix != "/" {
		return "/" + prefix
	}
	return prefix
}

// New returns a Locker that uses the caller's client. Close the Locker before the client.
// Within ctx New asks the servers for their shortest lease.
//
// A nil client and bad Options are [lock.ErrInvalid]; servers that do not answer
// are [lock.ErrUnavailable]; etcd's grpc-proxy is [lock.ErrUnsupported].
func New(ctx context.Context, client *clientv3.Client, o Options, opts ...lock.SetupOption) (lock.Locker, error) {
	st, err := NewBackend(ctx, client, o)
	if err != nil {
		return nil, err
	}
	return storekit.NewLocker(st, opts)
}

// NewBackend returns the store that [New] uses, to be wrapped or passed to [lock.New].
func NewBackend(ctx context.Context, client *clientv3.Client, o Options) (driver.Store, error) {
	st, err := newStore(ctx, client, o, nil)
	if err != nil {
		return nil, fmt.Errorf("etcd: %w", err)
	}
	return st, nil
}
