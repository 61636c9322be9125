// Package redis keeps distributed locks in Redis 6 or newer, or Valkey: on one server, behind
// Sentinels, or in a Cluster.
//
//	import _ "github.com/interlock-go/lock/redis"
//
//	locker, err := lock.Open(ctx, "redis://user:password@host:6379/0")
//	if err != nil {
//		return err
//	}
//	defer locker.Close()
//	return lock.Do(ctx, locker, "report", func(ctx context.Context, _ *lock.Handle) error {
//		return build(ctx) // ctx ends if the lock is lost
//	})
//
// To use your own go-redis client, call [New].
//
// A new lock waits for the master's replicas, so an ordinary failover keeps it. It can still have two
// holders after a failover to a slow replica, a split brain, a restart without appendfsync always, or
// a jump of the server's clock. If that would corrupt data, set fencing=counter and have your storage
// check the tokens. A server whose maxmemory-policy is not noeviction is refused.
//
// # URL
//
//	redis://user:password@host:6379/0    one server, database 0; valkey:// is the same
//	rediss://…                           the same over TLS; also valkeys://
//	unix:///run/redis.sock?db=0          a Unix socket
//	redis://h1,h2,h3                     a Cluster; add cluster=true if you list one host
//	redis://s1,s2,s3/0?sentinel=NAME     Sentinels, and their name for the master
//
// Each field of [Options] names its URL parameter. For TLS, ca, cert and key name PEM files. The
// parameters of [lock.Open] apply too. The TTL can be from 100 ms to 30 days.
//
// A URL may also have tls_server_name, and the parameters of go-redis. Those for retries and replica
// routing are ignored. With master_name, the login before the @ is that of the Sentinels.
//
// # Rights
//
// With prefix=app: an ACL user needs at least:
//
//	~app:* &app:* +eval +evalsha +get +set +del +pttl +pexpire +time
//	+zadd +zrem +zrange +zrank +hset +hget +hdel +publish +subscribe +info +wait
//
// The manual has further parameters and rights, the server's settings, maintenance and troubleshooting:
// https://github.com/interlock-go/lock/blob/main/docs/backends/redis.md
package redis

import (
	"context"
	"fmt"
	"reflect"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/detail"
	"github.com/interlock-go/lock/internal/storekit"
	"github.com/interlock-go/lock/internal/storekit/connhint"
	"github.com/interlock-go/lock/internal/storekit/warmup"
	"github.com/interlock-go/lock/internal/stores/redisconn"
	"github.com/interlock-go/lock/redis/internal/transport"
)

// NoReplicaChecks is the Options.Replicas with which no lock waits for a replica, so that an ordinary
// failover can give it two holders. In a URL: replicas=0.
const NoReplicaChecks = -1

// Options are the settings for [New]. The zero value is ready to use.
type Options struct {
	// Prefix is the start of each key and channel, at most 128 bytes; "interlock:" if
	// empty. Lockers exclude each other only under the same Prefix. In a URL: prefix.
	Prefix string

	// Replicas is how many replicas must confirm a lock or a renewal before it counts. Locks stop
	// while fewer are up. In a URL: replicas.
	//
	// Even if it is 0, a new lock, a ticket, a job record, a longer TTL and a long MinHold wait for all
	// replicas. One that keeps taking over 100 ms for half a second is left out, for a second at first
	// and then for up to a minute. So are all but the fastest while requests take over 25 ms. With
	// Sentinels or a Cluster, those writes also pause while a replica may have replaced its master.
	// [NoReplicaChecks] turns all of this off.
	//
	// If the server's INFO hides its replicas, New waits up to 200 ms to learn whether there are any.
	// If there are none, so does a lock now and then: in the end, one a minute.
	Replicas int

	// ReplicaTimeout is how long to wait for those that Replicas requires, in whole milliseconds;
	// 1 s if 0. In a URL: replica_timeout, which must be below 3s.
	ReplicaTimeout time.Duration

	// Counter gives each exclusive lock a fencing token of the level [lock.FencingVolatile].
	// In a URL: fencing=counter.
	Counter bool

	// AllowEviction accepts a server that may evict locks when its memory is full. An evicted
	// lock can have two holders. In a URL: eviction=allow.
	AllowEviction bool

	// RawKeys makes a lock's key exactly Prefix + name, with no default Prefix, so that the Locker
	// excludes redsync, redislock and other users of SET NX on that key. Waiters then poll, as
	// theirs do. Lockers with and without RawKeys do not exclude each other. In a URL: raw_keys.
	// Tickets also need ACL rights on the keys that begin with Prefix + "interlock-resume:".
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
	case o.Replicas < NoReplicaChecks:
		return detail.Errorf(lock.ErrInvalid, "Replicas %d is negative, and not NoReplicaChecks", o.Replicas)
	case o.ReplicaTimeout < time.Millisecond || o.ReplicaTimeout%time.Millisecond != 0:
		return detail.Errorf(lock.ErrInvalid, "ReplicaTimeout %v must be a positive multiple of 1ms", o.ReplicaTimeout)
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
// Add hooks before you call New, or make them obey ctx. A ClusterClient's own hooks miss the
// requests for new locks, which go to the client of one node: see its OnNewNode. With TLS, set
// TLSConfig.ServerName, or the Locker cannot reconnect during a DNS outage. A ClusterClient needs a
// TLSConfig even if its Dialer does the handshake, or go-redis takes the wrong ports for the nodes.
//
// A Client with streamed credentials or without deadlines uses that pipeline pool too. Locks can be
// lost if the pool is disabled or exhausted (PipelinePoolSize), or if go-redis cannot reconnect.
// Set ConnMaxLifetime to follow a host name that moves. With Sentinels, keep ReadTimeout and
// MaxRetries low, because a dead Sentinel delays each renewal. The Locker cannot ask your client's
// Sentinels, so it misses the promotion of a replica that it has never seen. It asks a replica that
// has left its master, on a direct connection with your client's login and TLSConfig. If your Dialer
// uses a tunnel, other ports or its own TLS, it pauses new locks for 3 s instead. A replica that
// leaves and then neither answers nor refuses pauses them for up to 30 s.
//
// New checks the server's settings, within ctx. It returns [lock.ErrInvalid] for a nil
// client, for a client that spreads keys over independent servers (a Ring or a MultiDBClient)
// and for bad Options; [lock.ErrUnsupported] for a server that may evict locks, a hook that rewrites
// keys, and a member of a Cluster behind a plain Client; [lock.ErrRefused] for a user who lacks a
// right; and [lock.ErrUnavailable] if the server does not answer.
func New(ctx context.Context, client goredis.UniversalClient, o Options, opts ...lock.SetupOption) (lock.Locker, error) {
	s, err := NewBackend(warmup.With(ctx, opts), client, o)
	if err != nil {
		return nil, err
	}
	return storekit.NewLocker(s, opts)
}

// NewBackend returns the store behind [New], for [lock.New] or a wrapper of your own. Its errors
// are those of New.
func NewBackend(ctx context.Context, client goredis.UniversalClient, o Options) (driver.Store, error) {
	st, err := storeFromClient(ctx, client, o)
	if err != nil {
		return nil, fmt.Errorf("redis: %w", connhint.ForClient(err))
	}
	return st, nil
}

// storeFromClient returns a store on a user's client.
func storeFromClient(ctx context.Context, client goredis.UniversalClient, o Options) (*store, error) {
	if ctx == nil {
		return nil, fmt.Errorf("%w: nil context", lock.ErrInvalid)
	}
	if v := reflect.ValueOf(client); client == nil || v.Kind() == reflect.Pointer && v.IsNil() {
		return nil, fmt.Errorf("%w: nil client", lock.ErrInvalid)
	}
	return newStore(o, func(o transport.Options) (*transport.Client, error) { return transport.Wrap(ctx, client, o) })
}
