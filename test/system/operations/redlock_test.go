//go:build linux

package operations

import (
	"net"
	"time"

	"github.com/interlock-go/lock/internal/harness/testserver"
)

// redlockPause is the page's wait after each server: max_ttl, and the time until a Locker looks.
const redlockPause = time.Minute + 5*time.Second

// redis_test.go has the actions that Redlock shares with Redis.
func init() {
	redlock := named("redlock")
	define(
		Action{Operation: Restart, On: redlock, Takes: 5 * time.Minute, Do: restartRedlock},
		Action{Operation: Restart, Variant: "idle", On: redlock, Takes: 5 * time.Minute, Unwatched: true, Do: restartRedlock},
		Action{Operation: Switchover, On: redlock, Takes: 3 * time.Minute, Routed: true, Do: func(c *Cell) { promoteRedlockReplica(c, true) }},
		Action{Operation: Failover, On: redlock, Takes: 3 * time.Minute, Routed: true, Do: func(c *Cell) { promoteRedlockReplica(c, false) }},
		Action{Operation: NewMember, On: redlock, Takes: 3 * time.Minute, Routed: true, Do: replaceRedlockServer},
	)
	lacks(redlock, "Each Redlock server has all locks.", Resharding)
	except(
		Exception{
			On: redlock, In: []Operation{Restart}, Under: ConnectionsRefused, Outcome: LateLocks, Maybe: true, For: redlockPause,
			Because: "A restarted server is in quarantine for `max_ttl` after a Locker has first reached it.",
		},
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

func restartRedlock(c *Cell) {
	for i, server := range redisAdmin(c).Masters {
		if i > 0 {
			time.Sleep(redlockPause)
		}
		c.Note("%s restarts", server.Addr())
		c.Must(server.Restart())
	}
}

// promoteRedlockReplica replaces one server by its replica, as a managed service does.
func promoteRedlockReplica(c *Cell, demote bool) {
	r := redisAdmin(c)
	redisDo(c, r.Masters[:1], "CONFIG", "SET", "repl-diskless-sync-delay", "0")
	old, replica := r.Masters[0], redisAddReplica(c)
	redisDo(c, []*testserver.Redis{replica}, "REPLICAOF", "NO", "ONE")
	if demote {
		host, port, err := net.SplitHostPort(replica.Addr())
		c.Must(err)
		redisDo(c, r.Masters[:1], "REPLICAOF", host, port)
	}
	c.Move(old.Addr(), replica.Addr())
	relyOnFirstRedlockServer(c)
}

func replaceRedlockServer(c *Cell) {
	r := redisAdmin(c)
	c.Must(r.Masters[0].Kill())
	c.Move(r.Masters[0].Addr(), testserver.NeedRedis(c, r.Options).Addr())
	relyOnFirstRedlockServer(c)
}

// relyOnFirstRedlockServer waits for that server's quarantine, and then needs it for a majority.
func relyOnFirstRedlockServer(c *Cell) {
	c.CheckNewLocks()
	time.Sleep(redlockPause)
	c.Must(redisAdmin(c).Masters[1].Pause())
	c.AwaitRenewals()
	c.CheckNewLocks()
	c.Must(redisAdmin(c).Masters[1].Resume())
}
