// Package redlock keeps distributed locks on several independent Redis servers, a majority of
// which must grant each lock: the Redlock algorithm.
//
//	import _ "github.com/interlock-go/lock/redlock"
//
//	locker, err := lock.Open(ctx, "redlock://h1,h2,h3")
//	if err != nil {
//		return err
//	}
//	defer locker.Close()
//	return lock.Do(ctx, locker, "report", func(ctx context.Context, _ *lock.Handle) error {
//		return build(ctx) // ctx ends if the lock is lost
//	})
//
// To use your own go-redis clients, call [New].
//
// Redlock relies on the servers' clocks. A lock can have two holders if they jump, or if Lockers
// differ in [Options.MaxTTL]. If that would corrupt data, set fencing=counter and have your storage
// check the tokens, or use etcd or ZooKeeper.
//
// New servers grant no lock for the first MaxTTL, which is one minute by default: see [Quarantine].
//
// # URL
//
//	redlock://user:password@h1:6379,h2,h3/0    the default port is 6379
//	redlock://:first@h1,app:second@h2,:@h3     a login for each server; h3 needs none
//	redlocks://…                               the same over TLS
//
// The fields of [Options] name their URL parameters. For TLS, ca, cert and key name PEM files. The
// parameters of [lock.Open] apply too. The TTL can be from 100 ms to MaxTTL.
//
// The manual has all parameters, the servers' settings and rights, maintenance and troubleshooting:
// https://github.com/interlock-go/lock/blob/main/docs/backends/redlock.md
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
	"github.com/interlock-go/lock/internal/base/detail"
	"github.com/interlock-go/lock/internal/base/tasks"
	"github.com/interlock-go/lock/internal/contract"
	"github.com/interlock-go/lock/internal/storekit"
	"github.com/interlock-go/lock/internal/storekit/connhint"
	"github.com/interlock-go/lock/internal/storekit/urltls"
	"github.com/interlock-go/lock/internal/storekit/warmup"
	"github.com/interlock-go/lock/internal/stores/redisconn"
	"github.com/interlock-go/lock/redlock/internal/voters"
)

// Options are the settings for [New]. The zero value is ready to use.
type Options struct {
	// Prefix is the start of each key and channel; "interlock:" if empty, unless RawKeys is set.
	// Lockers exclude each other only under the same Prefix. In a URL: prefix.
	Prefix string

	// NodeTimeout is how long a server may take to answer a request for a lock. The time to
	// connect does not count. If it is 0, a request waits 1 s for a majority, and then at most
	// 50 ms for the other servers. In a URL: node_timeout.
	NodeTimeout time.Duration

	// MaxTTL is the longest time to live that is accepted, and how long a server has no
	// vote after a restart; 1 min if 0. All Lockers on the servers must have the same.
	// In a URL: max_ttl.
	MaxTTL time.Duration

	// Quarantine says whether a new or restarted server must wait for MaxTTL before it
	// votes; On by default. In a URL: quarantine=on or quarantine=off.
	Quarantine Quarantine

	// Logger gets warnings about servers that do not vote, or do not answer, when the
	// Locker is opened. If it is nil, the [lock.Logger] given to New is used, or else slog.Default().
	Logger *slog.Logger

	// AllowEviction accepts servers that may evict locks when their memory is full.
	// In a URL: eviction=allow.
	AllowEviction bool

	// Counter gives each exclusive lock a fencing token of the level [lock.FencingVolatile]. That
	// costs a second round trip if requests overtake each other, even for different names, or if
	// this machine's clock is 10 ms ahead of the servers' or 100 ms behind.
	// In a URL: fencing=counter.
	Counter bool

	// RawKeys makes a lock's key exactly Prefix and its name, so that Interlock and redsync
	// exclude each other. Waiters then poll. All Lockers on the servers must have the same value.
	// In a URL: raw_keys.
	RawKeys bool
}

// Quarantine says whether a server that may have forgotten locks has a vote. That is a server
// that is new, was flushed or promoted, or was restarted without appendfsync always. Its
// quarantine begins when a Locker first notices this.
type Quarantine uint8

// With On, such a server has no vote for MaxTTL. With Off, it votes at once: use that only in
// tests, because it allows two holders after a restart.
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
		return detail.Errorf(driver.ErrInvalid, "NodeTimeout (node_timeout) %v must be between 1ms and 10s", o.NodeTimeout)
	case o.MaxTTL < minTTL || o.MaxTTL > 24*time.Hour || o.MaxTTL%time.Millisecond != 0:
		return detail.Errorf(driver.ErrInvalid, "MaxTTL (max_ttl) %v must be whole milliseconds between 100ms and 24h", o.MaxTTL)
	case o.Quarantine > Off:
		return detail.Errorf(driver.ErrInvalid, "Quarantine %d must be On or Off", o.Quarantine)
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
	s, err := NewBackend(warmup.With(ctx, opts), clients, o)
	if err != nil {
		return nil, err
	}
	return storekit.NewLocker(s, opts)
}

// NewBackend is like [New], but returns the store, for [lock.New].
func NewBackend(ctx context.Context, clients []*goredis.Client, o Options) (driver.Store, error) {
	st, err := newStore(ctx, clients, o)
	if err != nil {
		return nil, fmt.Errorf("redlock: %w", connhint.ForClient(err))
	}
	return st, nil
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
	for _, c := range clients {
		urltls.LoadSystemCAs(ctx, c.Options().TLSConfig)
	}
	st := &store{o: o, quorum: quorumOf(len(clients)), minorityWait: minorityWait, readOnly: contract.IsReadOnly(ctx)}
	st.keyspace = keyspace
	st.counter = lockKeys{lock: keyspace.Internal() + counterKey}
	st.life, st.stop = context.WithCancel(context.Background())
	st.workers = tasks.NewPool(st.life, func(job func()) { job() })
	st.sweepDeadline = &sharedDeadline{life: st.life, after: max(minorityWait, o.NodeTimeout/4)}
	st.servers = voters.NewGroup(clients, voters.Config{
		MarkKey: keyspace.Internal() + markKey, MaxTTL: o.MaxTTL, Timeout: o.NodeTimeout,
		Quarantine: o.Quarantine == On, AllowEviction: o.AllowEviction, ReadOnly: st.readOnly,
	})
	st.clocks = st.servers.Clocks
	for i := range clients {
		st.nodes = append(st.nodes, st.newNode(i))
		st.all = append(st.all, i)
	}
	log := contract.ChooseLogger(ctx, o.Logger)
	if err := st.connect(ctx, log); err != nil {
		st.Close() //nolint:errcheck // the reason is err
		return nil, err
	}
	if warning := redisconn.HookWarning(clients[0]); warning != "" {
		log.Warn("lock: Redlock sends its requests without hooks: " + warning)
	}
	if len(clients)%2 == 0 {
		log.Warn("lock: Redlock has an even number of servers; one fewer would tolerate as many failures", "servers", len(clients))
	}
	if !st.readOnly {
		go st.servers.Watch(st.life)
	}
	return st, nil
}
