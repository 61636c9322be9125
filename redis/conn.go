package redis

import (
	"context"
	"slices"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/clock"
	"github.com/interlock-go/lock/internal/storekit/dialer"
	"github.com/interlock-go/lock/internal/storekit/redisconn"
)

// For one server, redisconn.Pool dials in the background and replaces its connections. For Sentinels
// and a Cluster, go-redis has the pools, and conn_replace.go acts on timeouts.
// redisconn.Subscription reconnects the waiters' connection.

// Time-outs of our own client. An earlier deadline of the caller's counts.
const (
	dialTimeout = 2 * time.Second
	ioTimeout   = 3 * time.Second
)

// client returns a client that sends each request once and obeys deadlines.
func (a *address) client(refuseEviction bool) *ownClient {
	o := a.Options(dialTimeout, ioTimeout)
	o.Addrs, o.MasterName, o.IsClusterMode = a.addrs, a.master, a.cluster
	o.SentinelUsername, o.SentinelPassword = a.sentinelUser, a.sentinelPassword
	if refuseEviction && (a.cluster || a.master != "") { // for one server the Pool checks it
		o.OnConnect = redisconn.RefuseEviction
	}
	client := goredis.NewUniversalClient(&o)
	return &ownClient{client, a.OpenDialer(dialTimeout, func(ctx context.Context, name string) error { return probe(ctx, client, name) })}
}

// ownClient is the client that the opener made.
type ownClient struct {
	goredis.UniversalClient
	dialer *dialer.Dialer
}

func (c *ownClient) Close() error {
	defer c.dialer.Close()
	return c.UniversalClient.Close()
}

// send sends the requests of a call. replicaErr is the error if too few replicas have what was
// granted.
func (s *store) send(ctx context.Context, claims []*driver.Claim, requests []*redisconn.Request) (replicaErr error) {
	began := clock.Mono()
	if s.replicas.of > 0 && slices.ContainsFunc(claims, func(c *driver.Claim) bool { return c.Op != driver.Free }) {
		replicaErr = s.sendReplicated(ctx, claims, requests)
	} else {
		s.sendTo(ctx, s.client, claims[0].Op, requests)
	}
	if err := requests[0].Err(); err != nil && s.pool == nil && !redisconn.Answered(err) && clock.Mono()-began > timeoutAfter {
		s.replaceConnections(claims[0].Name)
	}
	return replicaErr
}

// sendTo sends requests on connections that the application's commands cannot occupy. client is
// s.client, or one of its masters.
func (s *store) sendTo(ctx context.Context, client goredis.UniversalClient, op driver.Op, requests []*redisconn.Request) {
	switch {
	case s.pool != nil && op == driver.Renew:
		s.pool.Renew(ctx, requests...)
	case s.pool != nil:
		s.pool.Send(ctx, requests...)
	case s.owned != nil:
		redisconn.Send(ctx, client, requests...)
	default:
		redisconn.SendPipelined(ctx, client, requests...)
	}
}
