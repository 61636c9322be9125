package redis

import (
	"cmp"
	"context"
	"io"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/clock"
	"github.com/interlock-go/lock/internal/storekit/dialer"
	"github.com/interlock-go/lock/internal/storekit/redisconn"
)

// A redisconn.Pool for each server dials in the background and replaces its connections. A user's
// client for Sentinels or a Cluster keeps its own pools, and conn_replace.go acts on timeouts.
// redisconn.Subscription reconnects the waiters' connection.

// Time-outs of our own client. The caller's deadline applies if it is earlier.
const (
	dialTimeout = 2 * time.Second
	ioTimeout   = 3 * time.Second
)

const (
	// maxCalls is how many calls may be under way to a distant server.
	maxCalls = 16
	// defaultPoolSize has one more connection for renewals. A near server gets fewer.
	defaultPoolSize = maxCalls + 1
)

// client returns a client that sends each request once and obeys deadlines.
func (a *address) client(refuseEviction bool) *ownClient {
	o := a.Options(dialTimeout, ioTimeout)
	o.Addrs = a.addrs
	o.PoolSize = cmp.Or(o.PoolSize, defaultPoolSize)
	o.MasterName = a.master
	o.IsClusterMode = a.cluster
	o.SentinelUsername, o.SentinelPassword = a.sentinelUser, a.sentinelPassword
	c := new(ownClient)
	switch {
	case a.cluster:
		c.dialer = a.OpenDialer(dialTimeout)
		c.nodes = redisconn.NewCluster(&o, a.TLS, refuseEviction)
		c.UniversalClient, c.closer = c.nodes.ClusterClient, c.nodes
	case a.master != "":
		c.sentinels, c.dialer = a.OpenSentinels(&o, dialTimeout)
		c.UniversalClient, c.closer = c.sentinels.Client, c.sentinels
	default:
		client := goredis.NewClient(o.Simple())
		c.UniversalClient, c.closer = client, client
		c.dialer = a.OpenDialer(dialTimeout)
	}
	return c
}

// ownClient is the client that the opener made.
type ownClient struct {
	goredis.UniversalClient
	nodes     *redisconn.Cluster   // nil without a Cluster
	sentinels *redisconn.Sentinels // nil without Sentinels
	closer    io.Closer
	dialer    *dialer.Dialer
}

func (c *ownClient) Close() error {
	defer c.dialer.Close()
	return c.closer.Close()
}

// send sends the requests of a call, with the checks of conn_replicas.go.
func (s *store) send(ctx context.Context, claims []*driver.Claim, requests []*redisconn.Request) verdict {
	began := clock.Mono()
	need := s.replicas.checksFor(claims)
	checksInCluster := s.masters != nil && need != checks{} // they have no key by which a ClusterClient could route them
	if s.nodes != nil || checksInCluster {
		return s.sendToMasters(ctx, claims, need, requests)
	}
	v := s.sendTo(ctx, target{pool: s.pool, client: s.client}, claims[0].Op, need, requests)
	if err := requests[0].Err(); err != nil && s.pool == nil {
		timedOut := !redisconn.Answered(err) && clock.Mono()-began > timeoutAfter
		if timedOut {
			s.replaceConnections()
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
func (t target) send(ctx context.Context, op driver.Op, requests []*redisconn.Request) {
	requests[0].Repeatable = true // by store.Do, or for a release by package lock
	switch {
	case t.pool == nil:
		redisconn.SendPipelined(ctx, t.client, requests...)
	case op == driver.Renew:
		t.pool.Renew(ctx, requests...)
	default:
		t.pool.Send(ctx, requests...)
	}
}
