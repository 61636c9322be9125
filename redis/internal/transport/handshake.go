package transport

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/await"
	"github.com/interlock-go/lock/internal/contract"
	"github.com/interlock-go/lock/internal/storekit/checkup"
	"github.com/interlock-go/lock/internal/stores/redisconn"
	"github.com/interlock-go/lock/redis/internal/replicas"
)

var errClusterNode = fmt.Errorf("%w: server is a Cluster node: add the URL parameter cluster=true, or use a ClusterClient", driver.ErrUnsupported)

// handshake checks, when the Locker is opened, whether the server can keep locks. It refuses a server
// that may evict keys, a replica, a Sentinel, a Cluster node without a ClusterClient, and a user that
// lacks a right that the locks or their safety checks need. hooked says that the client may have hooks.
func (c *Client) handshake(ctx context.Context, o Options, hooked bool) error {
	clusterClient := c.masters != nil
	info, err := checkNode(ctx, c.Redis, o)
	if err != nil {
		return err
	}
	mode := redisconn.Mode(info) // "" if INFO is forbidden or does not report it
	assumeCluster := mode == "" && clusterClient
	c.Cluster = mode == "cluster" || assumeCluster
	c.Sharded = c.Cluster
	if mode == "" && !clusterClient {
		var role string
		mode, role = redisconn.Hello(ctx, c.Redis)
		if role == "replica" && mode != "cluster" {
			return fmt.Errorf("%w: %w: connect to its master, or through Sentinels", driver.ErrUnavailable, checkup.ErrReplica)
		}
	}
	knownNonCluster := mode != "cluster" && mode != ""
	switch {
	case mode == "sentinel":
		return fmt.Errorf("%w: %s", driver.ErrUnsupported, redisconn.IsSentinel)
	case mode == "cluster" && !clusterClient:
		return errClusterNode
	case clusterClient && knownNonCluster && c.masters.Options().ReadOnly:
		// PUBLISH on the master does not count subscribers on a replica, so waiters would
		// be taken for dead.
		return fmt.Errorf("%w: a client that routes to replicas would miss release notifications: turn ReadOnly, RouteByLatency and RouteRandomly off", driver.ErrUnsupported)
	}
	if clusterClient {
		if err := c.checkMasters(ctx, o); err != nil {
			return err
		}
	}
	if redisconn.InfoField(info, "role") == "slave" && !c.Cluster { // every Take would wait for ever
		return fmt.Errorf("%w: %w: connect to its master %s:%s, or through Sentinels", driver.ErrUnavailable, checkup.ErrReplica,
			redisconn.InfoField(info, "master_host"), redisconn.InfoField(info, "master_port"))
	}
	if contract.IsReadOnly(ctx) {
		return nil // Checkup reports missing rights
	}
	if c.cannotAsk.Load() {
		return fmt.Errorf("%w: insufficient ACL rights: grant +asking, or locks are lost while their hash slot migrates", lock.ErrRefused)
	}
	if hooked {
		if err := redisconn.CheckHooks(ctx, c.Redis, c.o.Keyspace.Internal()); err != nil {
			return err
		}
	}
	if !clusterClient {
		if err := cmp.Or(c.rememberReplicas(ctx, c.Redis, "", info), c.checkSentinels(ctx)); err != nil {
			return err
		}
		c.reachReplicas(ctx, info)
	}
	c.PollOnly, err = redisconn.CheckRights(ctx, c.Redis, c.o.Keyspace.Internal(), c.o.Channels, o.Counter)
	c.PollOnly = c.PollOnly || c.o.Keyspace.Raw
	if !clusterClient && goredis.HasErrorPrefix(err, "MOVED") {
		return errClusterNode
	}
	if err == nil && !clusterClient {
		c.Sharded, err = redisconn.CrossSlot(ctx, c.Redis, c.o.Keyspace.Internal())
	}
	return err
}

// reachReplicas lets the Client ask the replicas behind a user's client with Sentinels, if it can.
func (c *Client) reachReplicas(ctx context.Context, info string) {
	client, ok := redisconn.Unwrap(c.Redis).(*goredis.Client)
	if !ok || c.owned != nil || !c.MayFailOver() {
		return
	}
	if direct := redisconn.DirectOptions(ctx, client, info); direct != nil {
		c.replicas.unlisted = replicas.NewUnlisted(func(ctx context.Context, addr string) (string, error) {
			return redisconn.InfoOf(ctx, direct, addr)
		})
	}
}

// checkMasters refuses a ClusterClient if any of its masters may evict locks or cannot be checked. It
// also records whether a master forbids ASKING.
func (c *Client) checkMasters(ctx context.Context, o Options) error {
	return redisconn.ForEachMaster(ctx, c.masters, func(ctx context.Context, node *goredis.Client) error {
		info, err := checkNode(ctx, node, o)
		if err == nil && !contract.IsReadOnly(ctx) {
			err = cmp.Or(c.rememberReplicas(ctx, node, node.Options().Addr, info), c.checkSlots(ctx, node))
		}
		if _, cannotCheck := errors.AsType[*noCheckError](err); cannotCheck || errors.Is(err, driver.ErrUnsupported) {
			return err
		}
		if err == nil && c.Cluster {
			asking := redisconn.Command("asking")
			next := redisconn.Command("time") // uses up ASKING, which lasts for one command
			redisconn.Send(ctx, node, &asking, &next)
			if goredis.HasErrorPrefix(asking.Err(), "NOPERM") {
				c.cannotAsk.Store(true)
			}
		}
		return nil // the other masters can serve while this node is down
	})
}

// checkClient refuses a user's client that is closed, or that may spread keys over independent
// servers. It sends nothing.
func checkClient(ctx context.Context, client goredis.UniversalClient) error {
	switch inner := redisconn.Unwrap(client).(type) {
	case *goredis.Ring:
		return fmt.Errorf("%w: a Ring moves keys between independent servers, which allows two holders: use a Client or a ClusterClient", driver.ErrInvalid)
	case *goredis.MultiDBClient:
		return fmt.Errorf("%w: each process's MultiDBClient chooses its own database, which allows two holders: use a Client or a ClusterClient for one of them", driver.ErrInvalid)
	case *goredis.Client:
		if redisconn.IsClosed(inner) {
			return goredis.ErrClosed
		}
	case nil:
		// Only a client for a single server accepts Watch without keys.
		if client.Watch(ctx, func(*goredis.Tx) error { return nil }) != nil {
			return fmt.Errorf("%w: %T uses several servers, and may be a Ring: pass the ClusterClient, or a type that embeds it", driver.ErrInvalid, client)
		}
	}
	return nil
}

// checkNode returns the answer of one server to INFO, and an error if the server may evict
// locks. If the server refuses INFO, that is an error unless no check needs it. info is then "".
func checkNode(ctx context.Context, node goredis.Cmdable, o Options) (info string, err error) {
	info, err = node.Info(ctx).Result()
	switch {
	case redisconn.NotPermitted(err) && contract.IsReadOnly(ctx):
		return "", nil // Checkup reports it
	case redisconn.NotPermitted(err):
		return "", errNoInfo(!o.AllowEviction, o.Replicas >= 0, err)
	case err != nil:
		return "", redisconn.Explain(err)
	case o.AllowEviction:
		return info, nil
	}
	return info, redisconn.CheckEviction(info)
}

// recheckEviction checks the eviction policy again after the subscription has reconnected, perhaps
// to a different server. It is for a user's client, whose new connections the Client cannot check.
func (c *Client) recheckEviction(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	info, err := c.Redis.Info(ctx).Result()
	if err != nil {
		return // the next check, or a lock's own request, will find the problem
	}
	err = redisconn.CheckEviction(info)
	if err != nil {
		c.evicts.Store(&err)
	} else {
		c.evicts.Store(nil)
	}
}

// runWithContext returns when ctx is done even if f does not: a user's client may ignore deadlines.
func runWithContext(ctx context.Context, f func() error) error {
	err := await.Err(ctx, f)
	if ctx.Err() != nil {
		return redisconn.Explain(err)
	}
	return err
}
