// Package redis keeps locks in Redis 6 or newer, over
// github.com/redis/go-redis/v9: on one server, on a master that Sentinels watch,
// or in a Cluster.
//
//	import _ "github.com/interlock-go/lock/redis"
//
//	locker, err := lock.Open(ctx, "redis://user:password@host:6379/0")
//
// # How it works
//
// A lock is one key with a time to live, which holds the id of its holder. SET NX PX takes
// a free lock. Lua scripts take a lock that was held a moment ago, renew locks, and free
// one or hand it on. Each step takes one round trip, which callers of a Locker share if
// they come at the same time. docs/backends/redis.md says more.
//
// # How it waits
//
// A waiter is in a queue at the server. A release offers the lock to the first, and tells
// it by PUBLISH. The waiter then takes the lock with its own request, and the full TTL. Each
// waiter also asks once a second, in case a message was lost or others before it have died.
//
// # What breaks it
//
// Two can hold a lock
//
//   - after a failover to a replica that did not have it yet. With replicas=n that is rare,
//     not impossible;
//   - while a master that was replaced still answers its holder, as in a network that is cut
//     in two, or for 15 s after its host name has moved;
//   - after a restart of a server that does not write each change to disk (appendfsync
//     always does);
//   - when the server's wall clock jumps forward, which ends times to live early;
//   - when somebody deletes the key, or the server evicts it.
//
// In the second case a holder learns of it only when the old master is gone. Else it does from
// its next renewal, or at the latest when its time to live is over. Use this package where a
// second holder is a nuisance. Where it would corrupt data, turn on fencing=counter, and have
// the storage check the tokens.
//
// # URL and options
//
//	redis://user:password@host:6379/0        one server, database 0
//	rediss://…                               the same over TLS
//	valkey://…, valkeys://…                  aliases
//	unix:///run/redis.sock?db=0              a Unix socket
//	redis://h1,h2,h3                         a Cluster; cluster=true if one host is named
//	redis://s1,s2,s3/0?sentinel=NAME         Sentinels, port 26379, and their name for the master
//
//	prefix=interlock:       the start of each key and channel
//	raw_keys=false          true: the key is exactly prefix + name, as with redsync and redislock
//	fencing=none|counter    tokens
//	replicas=0              how many replicas must have a lock before it counts
//	replica_timeout=1s      how long to wait for them; below 3s
//	eviction=refuse|allow   whether to accept a server that may evict locks
//	pool_size=              connections for each server; 10 for each processor
//	ca= cert= key=          PEM files, for rediss: the server's CA; the client's certificate and key
//	sentinel_user= sentinel_password=
//
// and those of go-redis and of every Locker: see [lock.Open]. The time to live is from 100 ms to
// 30 days.
//
// With a client of your own, use [New], which has the same settings in [Options]. The
// client may have any options: calls obey ctx even if the client does not. A time-out
// that is much longer than the locks' time to live makes an outage look longer.
//
// # Rights
//
// An ACL user needs, for the prefix app:
//
//	~app:* &app:* +eval +evalsha +get +set +del +pttl +pexpire +time
//	+zadd +zrem +zrange +zrank +hset +hget +hdel +publish +subscribe
//
// +incr as well for fencing=counter, +wait for replicas, and in a Cluster
// +cluster|slots, +command and +asking. +info is needed to check the eviction policy;
// without it that is not checked. Without the channels, +publish or +subscribe,
// waiters have to ask by themselves. If another right is missing, opening the Locker fails
// and says which.
package redis

import (
	"cmp"
	"context"
	"fmt"
	"reflect"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/storekit"
	"github.com/interlock-go/lock/internal/storekit/redisconn"
)

// Options are the settings of package redis. The zero value is ready.
type Options struct {
	// Prefix is the start of each key and channel, at most 128 bytes; "interlock:" if
	// empty. Lockers exclude each other only under the same Prefix.
	Prefix string

	// Replicas is how many replicas must have a lock, or a renewal, before it counts.
	Replicas int

	// ReplicaTimeout is how long to wait for them, in whole milliseconds; 1 s if 0.
	ReplicaTimeout time.Duration

	// Counter turns on fencing tokens.
	Counter bool

	// AllowEviction accepts a server that may evict locks when its memory is full.
	AllowEviction bool

	// RawKeys makes a lock's key exactly Prefix + name, with no default Prefix, so that the Locker
	// excludes redsync, redislock and other users of SET NX on that key. Waiters then poll, as
	// theirs do. Lockers with and without RawKeys do not exclude each other. See docs/moving-in.md.
	RawKeys bool
}

func (o *Options) check() error {
	keyspace, err := redisconn.NewKeyspace(o.Prefix, o.RawKeys)
	if err != nil {
		return err
	}
	o.Prefix = keyspace.Prefix
	if o.ReplicaTimeout == 0 {
		o.ReplicaTimeout = time.Second
	}
	switch {
	case o.Replicas < 0:
		return fmt.Errorf("%w: Replicas %d is negative", lock.ErrInvalid, o.Replicas)
	case o.ReplicaTimeout < time.Millisecond || o.ReplicaTimeout%time.Millisecond != 0:
		return fmt.Errorf("%w: ReplicaTimeout %v must be a positive multiple of 1ms", lock.ErrInvalid, o.ReplicaTimeout)
	}
	return redisconn.CheckPrefix(o.Prefix)
}

// New returns a Locker that uses your client: a Client, with or without Sentinels, or a
// ClusterClient. Close the client after the Locker. New does not change the client.
//
// With a Client for one server, the Locker opens connections of its own, with the client's
// options, pool limits, callbacks and hooks. With any other client, also a type that embeds one, it
// sends pipelines, for which go-redis has a separate pool. Either way, blocking commands of the
// application do not delay renewals. Hooks must not rewrite keys: use Options.Prefix.
//
// New checks the server's settings, within ctx. It returns [lock.ErrInvalid] for a nil
// client, for a client that spreads keys over independent servers (a Ring) and for bad
// Options; [lock.ErrUnsupported] for a server that may evict locks, a hook that rewrites keys, and
// a member of a Cluster behind a plain Client; and [lock.ErrUnavailable] if the server does not answer.
func New(ctx context.Context, client goredis.UniversalClient, o Options, opts ...lock.SetupOption) (lock.Locker, error) {
	s, err := NewBackend(ctx, client, o)
	if err != nil {
		return nil, err
	}
	return storekit.NewLocker(s, opts)
}

// NewBackend returns the store behind [New], for [lock.New] or a wrapper of your own. Its errors
// are those of New.
func NewBackend(ctx context.Context, client goredis.UniversalClient, o Options) (driver.Store, error) {
	s, err := newStore(ctx, client, o, nil)
	if err != nil {
		return nil, fmt.Errorf("redis: %w", err)
	}
	return s, nil
}

// newStore returns a store on client. owned is nil if client is the user's.
func newStore(ctx context.Context, client goredis.UniversalClient, o Options, owned *ownClient) (*store, error) {
	if ctx == nil {
		return nil, fmt.Errorf("%w: nil context", lock.ErrInvalid)
	}
	if v := reflect.ValueOf(client); client == nil || v.Kind() == reflect.Pointer && v.IsNil() {
		return nil, fmt.Errorf("%w: nil client", lock.ErrInvalid)
	}
	if err := o.check(); err != nil {
		return nil, err
	}
	if _, ok := client.(*goredis.AutoPipeliner); ok { // the Locker batches by itself
		client = cmp.Or(redisconn.Unwrap(client), client)
	}
	keyspace := redisconn.Keyspace{Prefix: o.Prefix, Raw: o.RawKeys}
	s := &store{
		client: client, keyspace: keyspace, channels: keyspace.Internal() + "wake:",
		replicas: replicas{o.Replicas, o.ReplicaTimeout}, owned: owned,
	}
	if owned == nil {
		if err := runWithContext(ctx, func() error { return checkClient(ctx, client) }); err != nil {
			return nil, err
		}
	}
	hooked := owned == nil && redisconn.MayHaveHooks(client)
	s.masters, _ = redisconn.Unwrap(client).(*goredis.ClusterClient)
	if s.pool = redisconn.NewPool(client, !o.AllowEviction); s.pool != nil {
		s.client = s.pool.Client()
	}
	if err := runWithContext(ctx, func() error { return diagnose(ctx, client, s.handshake(ctx, o, hooked)) }); err != nil {
		if s.pool != nil {
			_ = s.pool.Close()
		}
		return nil, err
	}
	if o.Counter {
		s.counters = &counters{prefix: keyspace.Internal(), cluster: s.sharded}
		s.counters.key("") // searches the tags now, not within the first request's time
	}
	var again func(context.Context)
	if owned == nil && !o.AllowEviction && s.pool == nil {
		again = s.recheckEviction
	}
	s.life, s.cancel = context.WithCancel(context.Background())
	s.sub = redisconn.NewSubscription(s.client, s.channels, !s.sharded, again)
	return s, nil
}
