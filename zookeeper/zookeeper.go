// Package zookeeper keeps locks in ZooKeeper 3.5 or newer, over github.com/go-zookeeper/zk,
// on one server or an ensemble. Its fencing tokens have the strongest level:
// [lock.FencingConsensus].
//
//	import _ "github.com/interlock-go/lock/zookeeper"
//
//	locker, err := lock.Open(ctx, "zookeeper://h1:2181,h2:2181,h3:2181")
//
// # How it works
//
// Each name has a node, and each acquisition an ephemeral child of that. The child that was
// created first holds the lock. Taking a free lock is one round trip. The token is the zxid
// that created the child. A Locker has a session for each TTL in use, with the TTL as its
// timeout. docs/backends/zookeeper.md says more.
//
// # How it waits
//
// A waiter watches the child before its own. So a release wakes only one waiter, in the
// order in which they came. A waiter that has died or was stopped delays those behind it by
// about 2 s.
//
// # What breaks it
//
// A lock can have two holders, and tokens can go backwards, if ZooKeeper loses recent
// data: after its files were restored or removed. Then raise token_base above the highest
// token that the storage has seen.
//
// The servers' tickTime must not be longer than the option Tick says. The
// servers' wall clocks do not matter.
//
// If somebody deletes a holder's node, the next in the queue gets the lock. The holder
// learns of that from its next renewal, within a third of the TTL.
//
// # URL and options
//
//	zookeeper://user:password@h1:2181,h2:2181/prefix    port 2181 if none is named
//	zookeepers://…                                      the same over TLS
//	zk://…                                              short for zookeeper://
//
//	prefix=team/app   instead of the path
//	tick=2s           the servers' tickTime, or longer
//	acl=              open or creator: who may access the nodes; by default they take the prefix's ACL
//	ca= cert= key=    PEM files, for zookeepers
//
// and those of every Locker: see [lock.Open]. The default prefix is /interlock; it is
// created if it does not exist. The TTL is from 6 ticks to the servers'
// maxSessionTimeout, by default from 12 s to 40 s, and cannot be changed while a lock is
// held. A Locker can use at most four different TTLs at a time.
//
// Without a URL, call [New]. It makes its own connections, and does not accept a zk.Conn:
// that reports its session's timeout and end only to the code that created it, and loses
// locks for reasons other than the servers'.
//
// # Rights
//
// A user is authenticated by digest. It needs all permissions on the prefix's node, or
// permission to create it.
package zookeeper

import (
	"context"
	"crypto/tls"
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/go-zookeeper/zk"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/storekit"
	"github.com/interlock-go/lock/internal/storekit/keyescape"
)

// Options are the settings of the store.
type Options struct {
	// Prefix is the path above all nodes; "/interlock" if empty. Letters,
	// digits and -_.:@+=, and slashes, at most 128 bytes. Lockers exclude each
	// other only under the same Prefix.
	Prefix string

	// Tick is the servers' tickTime, or more; 2 s if it is 0. If it is less than the
	// servers', a lock can have two holders.
	Tick time.Duration

	// User and Password are for the digest scheme.
	User, Password string

	// ACL is the access list of the nodes. If it is nil, they take that of the prefix. A
	// prefix that does not exist is then created for User alone, or for everybody if there
	// is no User.
	ACL []zk.ACL

	// TLS, if not nil, is used for every connection.
	TLS *tls.Config
}

const (
	defaultPrefix = "/interlock"
	maxPrefixLen  = 128
	defaultTick   = 2 * time.Second
	maxClasses    = 4
	maxTTL        = math.MaxInt32 * time.Millisecond / 2
)

func (o *Options) check() error {
	if o.Prefix == "" {
		o.Prefix = defaultPrefix
	}
	o.Prefix = "/" + strings.Trim(o.Prefix, "/")
	if len(o.Prefix) > maxPrefixLen {
		return fmt.Errorf("%w: prefix of %d bytes exceeds the maximum of %d", lock.ErrInvalid, len(o.Prefix), maxPrefixLen)
	}
	if i := strings.IndexFunc(o.Prefix, func(r rune) bool { return r > 127 || !keyescape.Plain(byte(r), keyescape.Marks+"/") }); i >= 0 {
		return fmt.Errorf("%w: invalid character %q in prefix (allowed: letters, digits and -_.:@+=,/)", lock.ErrInvalid, o.Prefix[i:i+1])
	}
	for part := range strings.SplitSeq(o.Prefix[1:], "/") {
		if part == "" || part == "." || part == ".." {
			return fmt.Errorf(`%w: prefix has an empty, "." or ".." path element`, lock.ErrInvalid)
		}
	}
	if o.Tick == 0 {
		o.Tick = defaultTick
	}
	switch {
	case o.Tick < 10*time.Millisecond || o.Tick > time.Minute:
		return fmt.Errorf("%w: tick %v is outside the range 10ms to 1m", lock.ErrInvalid, o.Tick)
	case o.User == "" && o.Password != "", strings.Contains(o.User, ":"):
		return fmt.Errorf("%w: digest authentication requires a user name, without colons", lock.ErrInvalid)
	}
	return nil
}

// New returns a Locker on the servers, "host:port" each. Within ctx it asks them for
// the bounds of a session's timeout, and creates the prefix's node.
//
// No server and bad Options are [lock.ErrInvalid]; servers that do not answer are
// [lock.ErrUnavailable].
func New(ctx context.Context, servers []string, o Options, opts ...lock.SetupOption) (lock.Locker, error) {
	st, err := NewBackend(ctx, servers, o)
	if err != nil {
		return nil, err
	}
	return storekit.NewLocker(st, opts)
}

// NewBackend returns the store that [New] uses, for [lock.New].
func NewBackend(ctx context.Context, servers []string, o Options) (driver.Store, error) {
	st, err := newStore(ctx, servers, o, nil)
	if err != nil {
		return nil, fmt.Errorf("zookeeper: %w", err)
	}
	return st, nil
}
