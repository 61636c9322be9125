//go:build linux

package operations

import (
	"strings"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/test/internal/catalog"
)

// redisFaultTime outlasts the TTL.
const redisFaultTime = lock.DefaultTTL + 5*time.Second

// This file has the actions on each server, which Redlock shares, and those of a single server.
func init() {
	family, single := onPage("redis", "redlock"), named("redis", "redis-client")
	lacks(family, "Redis has no login tokens of its own.", TokenExpires)
	lacks(family, "A Redis transaction blocks nobody while it is open.", OpenTransaction)
	lacks(family, "Redis has no schema.", Migration)
	lacks(named("redis", "redis-client", "redis-sentinel"), "Only a Cluster has shards.", Resharding)
	define(
		Action{Operation: StoreFull, On: family, Takes: redisFaultTime, Do: redisFillMemory},
		Action{Operation: CannotServe, On: family, Takes: time.Minute, Do: redisRefuseWrites},
		Action{Operation: NoConnections, Variant: "maxclients", On: family, Takes: longOutage, Do: redisLimitClients},
		Action{Operation: NewPassword, On: family, Takes: redisFaultTime, Do: redisRotatePassword},
		Action{Operation: Switchover, On: single, Takes: 30 * time.Second, Routed: true, Do: func(c *Cell) { redisSwitchOver(c) }},
		Action{Operation: NewMember, On: single, Takes: 30 * time.Second, Routed: true, Do: func(c *Cell) { c.Must(redisSwitchOver(c).Kill()) }},
		Action{Operation: Failover, On: single, Takes: 30 * time.Second, Routed: true, Do: redisPromoteByName},
	)
	const splitBrain = "The old master accepts writes until the Locker has followed the host name. It looks like a master whose replica has stopped, " +
		"so only stopping locks whenever a replica is down would help. Run FAILOVER before you move the name."
	except(
		Exception{
			On: onPage("redis"), In: []Operation{StoreFull}, Outcome: NoNewLocks,
			Because: "A server at maxmemory refuses new keys, and still renews and releases locks.",
		},
		Exception{On: single, In: []Operation{Failover}, Outcome: TwoHolders, Maybe: true, For: followTimeout, Because: splitBrain},
		Exception{On: single, In: []Operation{Failover}, Outcome: LocksLost, Maybe: true, Because: splitBrain},
		Exception{On: single, In: []Operation{Failover}, Outcome: PeriodsRepeat, Maybe: true, Because: splitBrain},
		Exception{
			On: single, In: []Operation{Failover}, Outcome: TokensFall, Maybe: true,
			Because: "For the same reason both masters accept writes for a while, and each counts tokens by itself.",
		},
		Exception{
			On: named("redis-sentinel", "redis-cluster"), In: []Operation{NewPassword}, Outcome: Refused, Maybe: true,
			Because: "Open connections stay logged in, but a Locker that needs one more is refused. Remove the old password after the last deploy.",
		},
	)
}

func redisAdmin(c *Cell) *catalog.Redis { return c.Store.Admin.(*catalog.Redis) }

func redisClient(c *Cell, server *testserver.Redis) *goredis.Client {
	return redisAdmin(c).Client(c, server)
}

// redisDo runs a command on each server.
func redisDo(c *Cell, servers []*testserver.Redis, args ...any) {
	c.Helper()
	for _, server := range servers {
		client := redisClient(c, server)
		c.Must(client.Do(c.Bounded(), args...).Err())
		c.Must(client.Close())
	}
}

// redisSet changes a setting on each server, and returns what restores it.
func redisSet(c *Cell, servers []*testserver.Redis, name, value string) (restore func()) {
	ctx, before := c.Bounded(), make(map[*goredis.Client]string)
	for _, server := range servers {
		client := redisClient(c, server)
		old, err := client.ConfigGet(ctx, name).Result()
		c.Must(err)
		c.Must(client.ConfigSet(ctx, name, value).Err())
		before[client] = old[name]
	}
	return func() {
		for client, old := range before {
			c.Must(client.ConfigSet(c.Bounded(), name, old).Err())
			c.Must(client.Close())
		}
	}
}

func redisFillMemory(c *Cell) {
	defer redisSet(c, redisAdmin(c).Masters, "maxmemory", "1")()
	end := time.After(redisFaultTime)
	c.CheckOpenLockers()
	<-end
}

// redisRefuseWrites makes masters answer NOREPLICAS. Only those of Redlock stand in for each other.
func redisRefuseWrites(c *Cell) {
	masters := redisAdmin(c).Masters
	if c.Store.Page == "redis" {
		defer redisSet(c, masters, "min-replicas-to-write", "9")()
		time.Sleep(shortOutage)
		return
	}
	for i := range masters {
		restore := redisSet(c, masters[i:i+1], "min-replicas-to-write", "9")
		c.AwaitRenewals()
		c.CheckNewLocks()
		restore()
		c.AwaitRenewals()
	}
}

func redisLimitClients(c *Cell) {
	defer redisSet(c, redisAdmin(c).Masters, "maxclients", "1")()
	time.Sleep(longOutage)
}

// redisRotatePassword removes the old password while Lockers that have it still run.
func redisRotatePassword(c *Cell) {
	const next = catalog.Password + "-2"
	for _, user := range []string{catalog.User, catalog.FencedUser} {
		redisDo(c, redisAdmin(c).Masters, "acl", "setuser", user, "resetpass", ">"+next)
		redisDo(c, redisAdmin(c).Replicas, "acl", "setuser", user, "resetpass", ">"+next)
	}
	c.Store.URL = strings.Replace(c.Store.URL, catalog.Password, next, 1)
	c.Store.FencedURL = strings.Replace(c.Store.FencedURL, catalog.Password, next, 1)
	time.Sleep(redisFaultTime)
}

// redisAddReplica returns a new replica of the first master, once it has the data.
func redisAddReplica(c *Cell) *testserver.Redis {
	o := redisAdmin(c).Options
	o.ReplicaOf = redisAdmin(c).Masters[0]
	replica := testserver.NeedRedis(c, o)
	redisAwaitInfo(c, replica, "master_link_status:up")
	return replica
}

// redisAwaitInfo returns when a server's INFO has the text.
func redisAwaitInfo(c *Cell, server *testserver.Redis, text string) {
	c.Helper()
	client := redisClient(c, server)
	c.Await(text+" on "+server.Addr(), func() bool { return strings.Contains(client.Info(c.Context()).Val(), text) })
	c.Must(client.Close())
}

// redisPauseMaster pauses the first master for longer than a failover takes with Redis' own timeouts.
func redisPauseMaster(c *Cell) {
	master := redisAdmin(c).Masters[0]
	c.Must(master.Pause())
	time.Sleep(redisFaultTime)
	c.Must(master.Resume())
	redisAwaitInfo(c, master, "role:slave")
}

// redisSwitchOver hands over to a new server with FAILOVER, moves the name, and returns the old server.
func redisSwitchOver(c *Cell) (old *testserver.Redis) {
	old, replica := redisAdmin(c).Masters[0], redisAddReplica(c)
	redisAwaitInfo(c, old, "state=online")
	redisDo(c, redisAdmin(c).Masters, "failover")
	redisAwaitInfo(c, replica, "role:master")
	c.Move(old.Addr(), replica.Addr())
	c.AwaitRenewals()
	return old
}

func redisPromoteByName(c *Cell) {
	replica := redisAddReplica(c)
	redisDo(c, []*testserver.Redis{replica}, "replicaof", "no", "one")
	c.Move(redisAdmin(c).Masters[0].Addr(), replica.Addr())
	time.Sleep(followTimeout)
}
