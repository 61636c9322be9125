//go:build linux

package operations

import (
	"net"
	"strings"
	"time"

	"github.com/interlock-go/lock/internal/testrig/testserver"
	"github.com/interlock-go/lock/test/catalog"
)

// redlockPause is the page's wait after each server: max_ttl, and the time until a Locker looks.
const redlockPause = time.Minute + 5*time.Second

func init() {
	redlock := named("redlock")
	define(
		Action{Operation: Restart, On: redlock, Takes: 5 * time.Minute, Do: restartRedlock},
		Action{Operation: Restart, Variant: "idle", On: redlock, Takes: 5 * time.Minute, Unwatched: true, Do: restartRedlock},
		Action{Operation: Switchover, On: redlock, Takes: 3 * time.Minute, Routed: true, Do: func(c *Cell) { promoteRedlockReplica(c, true) }},
		Action{Operation: Failover, On: redlock, Takes: 3 * time.Minute, Routed: true, Do: func(c *Cell) { promoteRedlockReplica(c, false) }},
		Action{Operation: CannotServe, On: redlock, Takes: 2 * time.Minute, Do: disableRedlockServers},
		Action{Operation: NewMember, On: redlock, Takes: 3 * time.Minute, Routed: true, Do: replaceRedlockServer},
		Action{Operation: NoConnections, Variant: "limit", On: redlock, Takes: longOutage + time.Minute, Do: limitRedlockConnections},
		Action{Operation: NewPassword, On: redlock, Takes: longOutage + time.Minute, Do: rotateRedlockPassword},
		Action{Operation: StoreFull, On: redlock, Takes: 2 * time.Minute, Do: fillRedlockServers},
	)
	lacks(redlock, "Each Redlock server has all locks.", Resharding)
	lacks(redlock, "A Redlock URL has a password, and no login token.", TokenExpires)
	lacks(redlock, "Redis has no open transactions and no schema.", OpenTransaction, Migration)
	except(
		Exception{
			On: redlock, In: []Operation{StoreFull}, Outcome: NoNewLocks,
			Because: "A new lock needs memory on a majority of the servers.",
		},
		Exception{
			On: redlock, In: []Operation{NewPassword}, Outcome: Refused, Maybe: true,
			Because: "A Locker that needs a new connection cannot log in with the old password. Keep that valid until all programs have the new one.",
		},
	)
}

func redlockServers(c *Cell) []*testserver.Redis { return c.Store.Admin.(*catalog.Redis).Masters }

// commandRedlock sends a command to servers as the administrator.
func commandRedlock(c *Cell, servers []*testserver.Redis, args ...any) {
	for _, server := range servers {
		c.Must(c.Store.Admin.(*catalog.Redis).Client(c, server).Do(c.Bounded(), args...).Err())
	}
}

func restartRedlock(c *Cell) {
	for i, server := range redlockServers(c) {
		if i > 0 {
			time.Sleep(redlockPause)
		}
		c.Note("%s restarts", server.Addr())
		c.Must(server.Restart())
	}
}

// promoteRedlockReplica replaces one server by its replica, as a managed service does.
func promoteRedlockReplica(c *Cell, demote bool) {
	r := c.Store.Admin.(*catalog.Redis)
	old, options := r.Masters[0], r.Options
	commandRedlock(c, r.Masters[:1], "CONFIG", "SET", "repl-diskless-sync-delay", "0")
	options.ReplicaOf = old
	replica := testserver.NeedRedis(c, options)
	client := r.Client(c, replica)
	c.Await("the replica's data", func() bool {
		return strings.Contains(client.Info(c.Bounded(), "replication").Val(), "master_link_status:up")
	})
	commandRedlock(c, []*testserver.Redis{replica}, "REPLICAOF", "NO", "ONE")
	if demote {
		host, port, err := net.SplitHostPort(replica.Addr())
		c.Must(err)
		commandRedlock(c, r.Masters[:1], "REPLICAOF", host, port)
	}
	c.Move(old.Addr(), replica.Addr())
	relyOnFirstRedlockServer(c)
}

func replaceRedlockServer(c *Cell) {
	r := c.Store.Admin.(*catalog.Redis)
	c.Must(r.Masters[0].Kill())
	c.Move(r.Masters[0].Addr(), testserver.NeedRedis(c, r.Options).Addr())
	relyOnFirstRedlockServer(c)
}

// relyOnFirstRedlockServer waits for that server's quarantine, and then needs it for a majority.
func relyOnFirstRedlockServer(c *Cell) {
	c.CheckNewLocks()
	time.Sleep(redlockPause)
	c.Must(redlockServers(c)[1].Pause())
	c.AwaitRenewals()
	c.CheckNewLocks()
	c.Must(redlockServers(c)[1].Resume())
}

// disableRedlockServers makes one server refuse writes, and then all for a short time.
func disableRedlockServers(c *Cell) {
	servers := redlockServers(c)
	commandRedlock(c, servers[:1], "CONFIG", "SET", "min-replicas-to-write", "1")
	c.AwaitRenewals()
	c.CheckNewLocks()
	commandRedlock(c, servers, "CONFIG", "SET", "min-replicas-to-write", "1")
	time.Sleep(shortOutage)
	commandRedlock(c, servers, "CONFIG", "SET", "min-replicas-to-write", "0")
}

func limitRedlockConnections(c *Cell) {
	r := c.Store.Admin.(*catalog.Redis)
	for _, server := range r.Masters {
		client := r.Client(c, server) // its connection stays
		c.Must(client.ConfigSet(c.Bounded(), "maxclients", "1").Err())
		defer func() { c.Must(client.ConfigSet(c.Bounded(), "maxclients", "1000").Err()) }()
	}
	time.Sleep(longOutage)
}

func rotateRedlockPassword(c *Cell) {
	const next = catalog.Password + "-2"
	for _, user := range []string{catalog.User, catalog.FencedUser} {
		commandRedlock(c, redlockServers(c), "ACL", "SETUSER", user, "resetpass", ">"+next)
	}
	c.Store.URL, c.Store.FencedURL = strings.Replace(c.Store.URL, catalog.Password, next, 1), strings.Replace(c.Store.FencedURL, catalog.Password, next, 1)
	time.Sleep(longOutage)
}

// fillRedlockServers lowers the memory limit of one server, and then of all.
func fillRedlockServers(c *Cell) {
	servers := redlockServers(c)
	commandRedlock(c, servers[:1], "CONFIG", "SET", "maxmemory", "1")
	c.Must(c.takeNewLocks(recoveryTimeout))
	c.Must(c.runOnce())
	commandRedlock(c, servers, "CONFIG", "SET", "maxmemory", "1")
	c.CheckNewLocks()
	c.AwaitRenewals()
	commandRedlock(c, servers, "CONFIG", "SET", "maxmemory", "0")
}
