package redis

import (
	"context"
	"io"
	"slices"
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

// client returns a client that sends each request once and obeys deadlines.
func (a *address) client(refuseEviction bool) *ownClient {
	o := a.Options(dialTimeout, ioTimeout)
	o.Addrs = a.addrs
	o.MasterName = a.master
	o.IsClusterMode = a.cluster
	o.SentinelUsername, o.SentinelPassword = a.sentinelUser, a.sentinelPassword
	c := new(ownClient)
	switch {
	case a.cluster:
		c.dialer = a.OpenDialer(dialTimeout)
		c.nodes = redisconn.NewCluster(&o, refuseEviction)
		c.UniversalClient, c.closer = c.nodes.ClusterClient, c.nodes
	case a.master != "":
		sentinels, d := a.OpenSentinels(&o, dialTimeout)
		c.UniversalClient, c.closer = sentinels.Client, sentinels
		c.dialer = d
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
	nodes  *redisconn.Cluster // nil without a Cluster
	closer io.Closer
	dialer *dialer.Dialer
}

func (c *ownClient) Close() error {
	defer c.dialer.Close()
	return c.closer.Close()
}

// send sends the requests of a call. If replicas are required, and any claim is a Take or a Renew, it
// returns an error unless enough replicas confirm the writes.
func (s *store) send(ctx context.Context, claims []*driver.Claim, requests []*redisconn.Request) (replicaErr error) {
	began := clock.Mono()
	wait := s.replicas.of > 0 && slices.ContainsFunc(claims, func(c *driver.Claim) bool { return c.Op != driver.Free })
	waitsInCluster := s.masters != nil && wait // WAIT has no key by which a ClusterClient could route it
	if s.nodes != nil || waitsInCluster {
		return s.sendToMasters(ctx, claims, wait, requests)
	}
	replicaErr = s.sendTo(ctx, target{s.pool, s.client}, claims[0].Op, wait, requests)
	if err := requests[0].Err(); err != nil && s.pool == nil {
		timedOut := !redisconn.Answered(err) && clock.Mono()-began > timeoutAfter
		if timedOut {
			s.replaceConnections()
		}
	}
	return replicaErr
}

// target is where requests go: a Pool, or without one a user's client.
type target struct {
	pool   *redisconn.Pool
	client goredis.UniversalClient
}

// send sends requests on connections that the application's commands cannot occupy.
func (t target) send(ctx context.Context, op driver.Op, requests []*redisconn.Request) {
	switch {
	case t.pool == nil:
		redisconn.SendPipelined(ctx, t.client, requests...)
	case op == driver.Renew:
		t.pool.Renew(ctx, requests...)
	default:
		t.pool.Send(ctx, requests...)
	}
}
