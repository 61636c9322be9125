// Package redlock keeps distributed locks on several independent Redis servers, a majority of
// which must grant each lock: the Redlock algorithm. It relies on the servers' clocks. Where a
// second holder would corrupt data, have the storage check fencing tokens: those of
// [Options.Counter], or the stronger ones of etcd or ZooKeeper.
//
//	import _ "github.com/interlock-go/lock/redlock"
//
//	locker, err := lock.Open(ctx, "redlock://h1,h2,h3")
//
// # How it works
//
// A request goes to all servers at once, and needs a majority of all configured servers. Each
// request has a number, which the servers store with the lock. What a failed request won is
// freed in the background by that number, which never frees what a later request took.
//
// A server that may have lost locks has no vote for MaxTTL: one that was restarted, unless it
// syncs every write; one that was flushed or promoted; and one whose clock jumped against the
// others. So no lock is granted for MaxTTL after all servers have lost power, nor after their
// first start, unless Quarantine is Off. That time counts from when a Locker finds it out, and an
// open Locker looks every few seconds. See docs/backends/redlock.md.
//
// # How it waits
//
// Each server has a queue. A release reserves the lock for half a second for the first writer, or
// for the readers before it, and wakes them. They then ask for the lock as any caller does. Each
// waiter also polls once a second.
//
// # What breaks it
//
//   - A holder that is paused for longer than its TTL, unless the storage checks tokens.
//   - Clocks that jump on a majority of the servers within one TTL, or a clock that jumps on
//     one server and is corrected before another Locker sees it.
//   - Lockers with different MaxTTLs, when a server restarts.
//
// # URL and options
//
//	redlock://user:password@h1:6379,h2:6379,h3:6379/0
//	redlocks://…                                        the same over TLS
//
//	fencing=none|counter   fencing tokens: see Options.Counter
//	node_timeout=1s        timeout for one server: see Options.NodeTimeout
//	max_ttl=1m             the maximum TTL; all Lockers must have the same
//	quarantine=on|off      off: new and restarted servers vote at once
//	prefix=interlock:      the start of each key and channel
//	raw_keys=false         true: the keys of redsync; see Options.RawKeys
//	eviction=refuse|allow  whether to accept servers that may evict locks
//	pool_size=8            connections for each server
//	ca= cert= key=         PEM files, for redlocks
//
// The parameters of go-redis and those of every Locker apply too: see [lock.Open].
package redlock

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/workerpool"
	"github.com/interlock-go/lock/internal/storekit"
	"github.com/interlock-go/lock/internal/storekit/checkup"
	"github.com/interlock-go/lock/internal/storekit/redisconn"
)

// Options are the settings of a Locker. The zero value is ready.
type Options struct {
	// Prefix is the start of each key and channel; "interlock:" if empty, unless RawKeys is set.
	Prefix string

	// NodeTimeout is how long a server may take to answer a request for a lock. The time to
	// connect does not count. If it is 0, a request waits 1 s for a majority, and then at most
	// 50 ms for the other servers.
	NodeTimeout time.Duration

	// MaxTTL is the longest time to live that is accepted, and how long a server has no
	// vote after a restart; 1 min if 0. All Lockers on the servers must have the same.
	MaxTTL time.Duration

	// Quarantine says whether a new or restarted server has a vote.
	Quarantine Quarantine

	// Logger gets warnings about servers that do not vote, or do not answer, when the
	// Locker is opened; slog.Default() if nil.
	Logger *slog.Logger

	// AllowEviction accepts servers that may evict locks when their memory is full.
	AllowEviction bool

	// Counter gives each exclusive lock a fencing token of the level [lock.FencingVolatile], at
	// the cost of a second round trip.
	Counter bool

	// RawKeys makes a lock's key exactly Prefix and its name, so that Interlock and redsync
	// exclude each other. Waiters then poll. All Lockers on the servers must have the same value.
	RawKeys bool
}

// Quarantine says whether a server that may have forgotten locks has a vote.
type Quarantine uint8

// With On, such a server has no vote for MaxTTL. With Off, it votes at once: use that for
// the first start of all servers, when no lock can be forgotten.
const (
	On Quarantine = iota
	Off
)

const (
	defaultNodeTimeout  = time.Second
	defaultMinorityWait = 50 * time.Millisecond
	openTimeout         = 20 * time.Second // leaves room for nameservers that do not answer
	defaultMaxTTL       = time.Minute
	minTTL              = 100 * time.Millisecond
)

func (o *Options) check() error {
	if o.NodeTimeout == 0 {
		o.NodeTimeout = defaultNodeTimeout
	}
	if o.MaxTTL == 0 {
		o.MaxTTL = defaultMaxTTL
	}
	switch {
	case o.NodeTimeout < time.Millisecond || o.NodeTimeout > 10*time.Second:
		return fmt.Errorf("%w: NodeTimeout (node_timeout) %v must be between 1ms and 10s", driver.ErrInvalid, o.NodeTimeout)
	case o.MaxTTL < minTTL || o.MaxTTL > 24*time.Hour || o.MaxTTL%time.Millisecond != 0:
		return fmt.Errorf("%w: MaxTTL (max_ttl) %v must be whole milliseconds between 100ms and 24h", driver.ErrInvalid, o.MaxTTL)
	case o.Quarantine > Off:
		return fmt.Errorf("%w: Quarantine %d must be On or Off", driver.ErrInvalid, o.Quarantine)
	}
	return nil
}

// New returns a Locker that uses your clients, one for each server. Close them after the
// Locker. It makes connections of its own with their options, and the hooks that they have now.
//
// New returns [lock.ErrInvalid] for no servers, for one server under two addresses and
// for bad Options, and [lock.ErrUnsupported] for a server that must not vote. It logs a
// warning for each server that does not answer, which is tried again when it is needed.
// If none answers, New returns [lock.ErrUnavailable]. An even number of servers is
// accepted, but is no better than one less.
func New(ctx context.Context, clients []*goredis.Client, o Options, opts ...lock.SetupOption) (lock.Locker, error) {
	s, err := NewBackend(ctx, clients, o)
	if err != nil {
		return nil, err
	}
	return storekit.NewLocker(s, opts)
}

// NewBackend is like [New], but returns the store, for [lock.New].
func NewBackend(ctx context.Context, clients []*goredis.Client, o Options) (driver.Store, error) {
	s, err := newStore(ctx, clients, o)
	if err != nil {
		return nil, fmt.Errorf("redlock: %w", err)
	}
	return s, nil
}

func newStore(ctx context.Context, clients []*goredis.Client, o Options) (*store, error) {
	if ctx == nil {
		return nil, fmt.Errorf("%w: nil context", driver.ErrInvalid)
	}
	minorityWait := cmp.Or(o.NodeTimeout, defaultMinorityWait)
	if err := o.check(); err != nil {
		return nil, err
	}
	if len(clients) > maxServers {
		return nil, fmt.Errorf("%w: %d servers exceed the maximum of %d", driver.ErrInvalid, len(clients), maxServers)
	}
	if len(clients) == 0 || slices.Contains(clients, nil) {
		return nil, fmt.Errorf("%w: clients is empty or contains nil", driver.ErrInvalid)
	}
	for i, c := range clients {
		if slices.ContainsFunc(clients[:i], func(other *goredis.Client) bool { return other.Options().Addr == c.Options().Addr }) {
			return nil, fmt.Errorf("%w: server %s is listed twice", driver.ErrInvalid, c.Options().Addr)
		}
	}
	keyspace, err := redisconn.NewKeyspace(o.Prefix, o.RawKeys)
	if err != nil {
		return nil, err
	}
	log := o.Logger
	if log == nil {
		log = slog.Default()
	}
	if warning := redisconn.HookWarning(clients[0]); warning != "" {
		log.Warn("lock: Redlock sends its requests without hooks: " + warning)
	}
	if len(clients)%2 == 0 {
		log.Warn("lock: Redlock has an even number of servers; one fewer would tolerate as many failures", "servers", len(clients))
	}
	s := &store{o: o, quorum: len(clients)/2 + 1, clocks: newClocks(len(clients), o.MaxTTL), minorityWait: minorityWait, readOnly: checkup.IsReadOnly(ctx)}
	s.keyspace, s.counter = keyspace, lockKeys{lock: keyspace.Internal() + counterKey}
	s.life, s.stop = context.WithCancel(context.Background())
	s.workers, s.sweepDeadline = workerpool.New(s.life, func(job func()) { job() }), &sharedDeadline{life: s.life, after: max(minorityWait, o.NodeTimeout/4)}
	for i, c := range clients {
		s.nodes, s.all = append(s.nodes, s.newNode(i, c)), append(s.all, i)
	}
	if err := s.connect(ctx, log); err != nil {
		s.Close() //nolint:errcheck // the reason is err
		return nil, err
	}
	if !s.readOnly {
		go s.watch()
	}
	return s, nil
}
