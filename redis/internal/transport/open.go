package transport

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/contract"
	"github.com/interlock-go/lock/internal/storekit/dialer"
	"github.com/interlock-go/lock/internal/storekit/urltls"
	"github.com/interlock-go/lock/internal/stores/redisconn"
	"github.com/interlock-go/lock/redis/internal/replicas"
)

// Address is what a URL says about the servers.
type Address struct {
	redisconn.Access
	Addrs                          []string
	Cluster                        bool
	Master                         string // the name that the Sentinels have for it; "" without Sentinels
	SentinelUser, SentinelPassword string
}

// ClientOptions returns the options of go-redis for all servers, without their addresses.
func (a *Address) ClientOptions() goredis.UniversalOptions { return a.Options(dialTimeout, IOTimeout) }

// Dial returns a Client with connections of its own, once it has checked the servers.
func Dial(ctx context.Context, a *Address, o Options) (*Client, error) {
	urltls.LoadSystemCAs(ctx, a.TLS)
	owned := a.client(!o.AllowEviction)
	c, err := open(ctx, owned.UniversalClient, o, owned)
	if err != nil {
		if !strings.Contains(err.Error(), a.Addrs[0]) {
			err = fmt.Errorf("%s: %w", strings.Join(a.Addrs, ","), err)
		}
		return nil, errors.Join(err, owned.Close())
	}
	return c, nil
}

// Wrap is Dial for a user's client.
func Wrap(ctx context.Context, client goredis.UniversalClient, o Options) (*Client, error) {
	if _, ok := client.(*goredis.AutoPipeliner); ok { // the Locker batches by itself
		client = cmp.Or(redisconn.Unwrap(client), client)
	}
	if err := runWithContext(ctx, func() error { return checkClient(ctx, client) }); err != nil {
		return nil, err
	}
	urltls.LoadSystemCAs(ctx, redisconn.TLSConfig(client))
	return open(ctx, client, o, nil)
}

// open returns a Client on client. owned is nil if client is the user'c.
func open(ctx context.Context, client goredis.UniversalClient, o Options, owned *ownClient) (*Client, error) {
	c := &Client{
		Redis: client, o: o, owned: owned,
		replicas: replication{required: o.Replicas, timeout: o.ReplicaTimeout, log: contract.ChooseLogger(ctx, nil)},
	}
	if owned != nil && owned.sentinels != nil {
		c.replicas.sentinels = replicas.NewSentinels(owned.sentinels)
	}
	hooked := owned == nil && redisconn.MayHaveHooks(client)
	c.masters, _ = redisconn.Unwrap(client).(*goredis.ClusterClient)
	single, _ := redisconn.Unwrap(client).(*goredis.Client)
	hasSentinels := single != nil && single.Options().Addr == redisconn.FailoverAddr
	c.replicas.failsOver = c.masters != nil || hasSentinels
	switch {
	case owned == nil:
		c.pool = redisconn.NewPool(client, !o.AllowEviction)
	case owned.nodes != nil:
		c.nodes = owned.nodes
	default:
		c.pool = redisconn.NewOwnPool(client.(*goredis.Client), !o.AllowEviction)
	}
	if c.pool != nil {
		c.Redis = c.pool.Client()
	}
	if err := runWithContext(ctx, func() error { return diagnose(ctx, client, c.handshake(ctx, o, hooked)) }); err != nil {
		if c.pool != nil {
			_ = c.pool.Close()
		}
		return nil, err
	}
	var onReconnect func(context.Context)
	if owned == nil && !o.AllowEviction && c.pool == nil {
		onReconnect = c.recheckEviction
	}
	c.life, c.cancel = context.WithCancel(context.Background())
	c.Sub = redisconn.NewSubscription(c.Redis, o.Channels, !c.Sharded, onReconnect)
	return c, nil
}

// client returns a client that sends each request once and obeys deadlines.
func (a *Address) client(refuseEviction bool) *ownClient {
	o := a.ClientOptions()
	o.Addrs = a.Addrs
	o.PoolSize = cmp.Or(o.PoolSize, defaultPoolSize)
	o.MasterName = a.Master
	o.IsClusterMode = a.Cluster
	o.SentinelUsername = a.SentinelUser
	o.SentinelPassword = a.SentinelPassword
	c := new(ownClient)
	switch {
	case a.Cluster:
		c.dialer = a.OpenDialer(dialTimeout)
		c.nodes = redisconn.NewCluster(&o, a.TLS, refuseEviction)
		c.UniversalClient = c.nodes.ClusterClient
		c.closer = c.nodes
	case a.Master != "":
		c.sentinels, c.dialer = a.OpenSentinels(&o, dialTimeout)
		c.UniversalClient = c.sentinels.Client
		c.closer = c.sentinels
	default:
		client := goredis.NewClient(o.Simple())
		c.UniversalClient = client
		c.closer = client
		c.dialer = a.OpenDialer(dialTimeout)
	}
	return c
}

// ownClient is the client of Dial.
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

// diagnose replaces an error of the handshake by its cause, if that is an unsupported proxy
// or a wrong name for the master.
func diagnose(ctx context.Context, client goredis.UniversalClient, err error) error {
	if errors.Is(err, goredis.Nil) && !redisconn.IsEmpty(err) {
		return fmt.Errorf("%w: %s", lock.ErrRefused, redisconn.NoMaster)
	}
	if c, ok := redisconn.Unwrap(client).(*goredis.Client); ok {
		return redisconn.DiagnoseHangUp(ctx, c.Options(), err)
	}
	return err
}
