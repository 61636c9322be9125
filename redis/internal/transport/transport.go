// Package transport carries the Redis store's requests to the master of their keys: a single server, one
// that Sentinels name, or those of a Cluster. It knows nothing of locks. Its rules are:
//
//  1. A replica is refused, and so is a client that spreads keys over independent servers. Unless
//     Options allow it, so is a server that may evict keys, and one on which a check cannot run.
//  2. If a later connection finds that a server may evict keys, [Client.Refusal] says so.
//  3. A request that failed may have been carried out, unless its error is [redisconn.Unsent]. It may
//     still arrive, unless its error is [redisconn.Answered]. A user's client may send it twice.
//  4. [Checks] follow their requests on the same connection, unless Options turn them off. A nil
//     [Verdict.Required] then means that as many replicas as Options ask for have the writes. A nil
//     [Verdict.Writes] means that they have passed the rules of package replicas: the responsive replicas
//     have them, and no replica is known to have replaced the master.
//  5. Requests do not share the pool of the application's commands. With a user's client for Sentinels or
//     a Cluster they use its pipeline pool. Otherwise renewals have a connection of their own.
package transport

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock/internal/base/clock"
	"github.com/interlock-go/lock/internal/stores/redisconn"
)

// Timeouts of the client of Dial. The caller's deadline applies if it is earlier.
const (
	dialTimeout = 2 * time.Second
	// IOTimeout is the default for reads and writes.
	IOTimeout = 3 * time.Second
)

const (
	// maxCalls is how many calls may be under way to a distant server.
	maxCalls = 16
	// defaultPoolSize has one more connection for renewals. A near server gets fewer.
	defaultPoolSize = maxCalls + 1
)

// Options are the settings of a Client.
type Options struct {
	Keyspace       redisconn.Keyspace // of the keys for which the user needs rights
	Channels       string             // the start of the names of the channels, likewise
	Counter        bool               // the user needs the rights for a counter too
	Replicas       int                // how many must confirm a write; if negative, there are no checks
	ReplicaTimeout time.Duration
	AllowEviction  bool
}

// Client sends requests to masters. It is safe for concurrent use.
//
// A redisconn.Pool for each server dials in the background and replaces its connections. A user's
// client for Sentinels or a Cluster keeps its own pools, and replace.go acts on timeouts.
type Client struct {
	Redis    goredis.UniversalClient // for commands that need no checks
	Sub      *redisconn.Subscription // connects when it is first needed
	Cluster  bool                    // it has several masters: see MasterOf
	Sharded  bool                    // a script is limited to one hash slot: a Cluster, also behind one endpoint
	PollOnly bool                    // messages are of no use: raw keys, or the user may not publish

	o         Options
	owned     *ownClient             // nil with a user's client
	pool      *redisconn.Pool        // our own connections to the only master, or nil
	nodes     *redisconn.Cluster     // our own connections to a Cluster, or nil
	masters   *goredis.ClusterClient // Redis, or what it wraps; nil if that is no ClusterClient
	replicas  replication
	cannotAsk atomic.Bool           // a Cluster's master does not permit ASKING
	evicts    atomic.Pointer[error] // set if the last check found that the server may evict keys

	askingSentinels atomic.Bool     // see replaceConnections
	life            context.Context // ends with Close
	cancel          context.CancelFunc
}

// Checks says what must follow the requests of a call.
type Checks struct {
	Required bool // the WAIT for Options.Replicas
	Writes   bool // those of package replicas
}

// Verdict says for each of the Checks why the successful requests of a call do not count, or is nil.
type Verdict struct{ Required, Writes error }

// Send sends requests and their checks in one round trip. keyOf returns the key by which the request with
// an index is routed. The error of each request is stored in that request.
func (c *Client) Send(ctx context.Context, requests []*redisconn.Request, keyOf func(int) string, renewal bool, need Checks) Verdict {
	began := clock.Mono()
	need.Required = need.Required && c.replicas.required > 0
	need.Writes = need.Writes && c.replicas.required >= 0
	checksInCluster := c.masters != nil && need != Checks{} // they have no key by which a ClusterClient could route them
	if c.nodes != nil || checksInCluster {
		return c.sendToMasters(ctx, requests, keyOf, renewal, need)
	}
	v := c.sendTo(ctx, target{pool: c.pool, client: c.Redis}, renewal, need, requests)
	if err := requests[0].Err(); err != nil && c.pool == nil {
		timedOut := !redisconn.Answered(err) && clock.Mono()-began > timeoutAfter
		if timedOut {
			c.replaceConnections()
		}
	}
	return v
}

// target is where requests go: a Pool, or without one a user's client.
type target struct {
	pool   *redisconn.Pool
	client goredis.UniversalClient
	addr   string // of a ClusterClient's node, and otherwise ""
}

// send sends requests on connections that the application's commands cannot occupy.
func (t target) send(ctx context.Context, renewal bool, requests []*redisconn.Request) {
	requests[0].Repeatable = true // by the caller: see RepeatAfter
	switch {
	case t.pool == nil:
		redisconn.SendPipelined(ctx, t.client, requests...)
	case renewal:
		t.pool.Renew(ctx, requests...)
	default:
		t.pool.Send(ctx, requests...)
	}
}

// MasterOf returns the address of the Cluster's master that has a key, or "".
func (c *Client) MasterOf(key string) string {
	master, err := c.masters.MasterForKey(c.life, key) // from memory, since the handshake
	if err != nil {
		return ""
	}
	return master.Options().Addr
}

// Refusal returns an error while the master at addr, a result of MasterOf, may evict keys.
func (c *Client) Refusal(addr string) error {
	switch evicts := c.evicts.Load(); {
	case evicts != nil:
		return *evicts
	case c.pool != nil:
		return c.pool.Refusal()
	case c.nodes != nil && c.Cluster:
		return c.nodes.Pool(addr).Refusal()
	}
	return nil
}

// MaxCalls lets calls to a distant server overlap, each on a connection of its own.
func (c *Client) MaxCalls(addr string) int {
	switch {
	case c.pool != nil:
		return c.pool.MaxCalls(maxCalls)
	case c.owned == nil: // renewals need the same small pipeline pool of the user's client
		return 0
	case c.nodes != nil && c.Cluster && addr != "":
		return c.nodes.Pool(addr).MaxCalls(maxCalls)
	}
	return maxCalls
}

// Prompt reports whether Send returns as soon as its ctx is done.
func (c *Client) Prompt() bool { return c.pool != nil && c.pool.Prompt() }

// Close closes the connections, except those of a user's client.
func (c *Client) Close() error {
	c.cancel()
	var errs [2]error
	if c.pool != nil {
		errs[0] = c.pool.Close()
	}
	c.Sub.Close()
	if c.owned != nil {
		errs[1] = c.owned.Close()
	}
	return errors.Join(errs[:]...)
}
