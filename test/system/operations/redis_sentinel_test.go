//go:build linux

package operations

import (
	"errors"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/interlock-go/lock/internal/harness/testserver"
)

func init() {
	on := named("redis-sentinel")
	define(
		Action{Operation: Restart, On: on, Takes: 80 * time.Second, Do: sentinelRestartEach},
		Action{Operation: Switchover, On: on, Takes: 30 * time.Second, Do: sentinelSwitchOver},
		Action{Operation: Failover, On: on, Takes: 40 * time.Second, Do: sentinelFailOver},
		Action{Operation: SilentMember, On: on, Takes: 2 * time.Minute, Do: sentinelPauseEach},
		Action{Operation: SilentMember, Variant: "host", On: on, Takes: 40 * time.Second, Do: sentinelPauseHost},
		Action{Operation: SilentMember, Variant: "default-timeout", On: on, Takes: time.Minute, Do: sentinelPauseMaster},
		Action{Operation: NewMember, On: on, Takes: time.Minute, Do: sentinelReplaceMaster},
	)
	except(Exception{
		On: on, In: []Operation{SilentMember}, Variants: []string{"default-timeout"}, Outcome: LocksLost,
		Because: "By default the Sentinels wait for 30 s, a whole TTL, in which no master renews a lock. Lower `down-after-milliseconds`.",
	})
}

// sentinelPromote orders a failover, and returns the new master when all Sentinels name it.
func sentinelPromote(c *Cell) (host, port string) {
	r := redisAdmin(c)
	first := redisClient(c, r.Sentinels[0])
	c.Await("a replica that the Sentinel can promote", func() bool {
		return first.Do(c.Context(), "sentinel", "failover", testserver.SentinelMaster).Err() == nil
	})
	c.Must(first.Close())
	for _, sentinel := range r.Sentinels {
		client := redisClient(c, sentinel)
		c.Await("a Sentinel to name the new master", func() bool {
			addr, err := client.Do(c.Context(), "sentinel", "get-master-addr-by-name", testserver.SentinelMaster).StringSlice()
			if err == nil {
				host, port = addr[0], addr[1]
			}
			return err == nil && !strings.HasSuffix(c.Store.Route(r.Masters[0].Addr()), ":"+port)
		})
		c.Must(client.Close())
	}
	return host, port
}

// replicationOffset matches the offsets of a master and its replicas in INFO.
var replicationOffset = regexp.MustCompile(`(?:,offset=|master_repl_offset:)(\d+)`)

// sentinelSwitchOver has the steps of docs/backends/redis.md.
func sentinelSwitchOver(c *Cell) {
	old := redisAdmin(c).Masters
	redisDo(c, old, "client", "pause", 60_000, "write")
	master := redisClient(c, old[0])
	c.Await("the replicas to catch up", func() bool {
		offsets := replicationOffset.FindAllStringSubmatch(master.Info(c.Context(), "replication").Val(), -1)
		return len(offsets) > 1 && !slices.ContainsFunc(offsets, func(o []string) bool { return o[1] != offsets[0][1] })
	})
	host, port := sentinelPromote(c)
	redisDo(c, old, "replicaof", host, port)
	redisDo(c, old, "client", "unpause")
}

// sentinelRestartEach restarts the master last, after a switchover.
func sentinelRestartEach(c *Cell) {
	r := redisAdmin(c)
	for _, replica := range r.Replicas {
		c.Must(replica.Restart())
		redisAwaitInfo(c, replica, "master_link_status:up")
	}
	for _, sentinel := range r.Sentinels {
		c.Must(sentinel.Restart())
		c.AwaitRenewals()
	}
	sentinelSwitchOver(c)
	redisDo(c, r.Masters, "config", "rewrite")
	c.Must(r.Masters[0].Restart())
}

func sentinelFailOver(c *Cell) {
	sentinelPromote(c)
	redisAwaitInfo(c, redisAdmin(c).Masters[0], "role:slave")
}

// sentinelPauseEach lets a former master resynchronize before the next pause. Otherwise the
// Sentinels may promote it with the data that it had when it was paused.
func sentinelPauseEach(c *Cell) {
	r := redisAdmin(c)
	pauseEachThen(c, func() {
		began := time.Now()
		c.Await("every replica to be in sync", func() bool {
			linked := 0
			for _, server := range slices.Concat(r.Masters, r.Replicas) {
				client := redisClient(c, server)
				linked += strings.Count(client.Info(c.Context(), "replication").Val(), "master_link_status:up")
				c.Must(client.Close())
			}
			return linked == len(r.Replicas)
		})
		c.Note("waited %.1fs for the replicas", time.Since(began).Seconds())
	})
}

// sentinelPauseHost stops the master and a Sentinel, as when one host has both.
func sentinelPauseHost(c *Cell) {
	r := redisAdmin(c)
	c.Must(errors.Join(r.Masters[0].Pause(), r.Sentinels[0].Pause()))
	c.AwaitRenewals()
	c.CheckNewLocks()
	c.Must(errors.Join(r.Masters[0].Resume(), r.Sentinels[0].Resume()))
}

// sentinelPauseMaster has Redis' own timeout. The other cells have that of its tutorial, and of our page.
func sentinelPauseMaster(c *Cell) {
	redisDo(c, redisAdmin(c).Sentinels, "sentinel", "set", testserver.SentinelMaster, "down-after-milliseconds", 30_000)
	redisPauseMaster(c)
}

// sentinelReplaceMaster makes a new server the master, and ends the old one and a Sentinel.
func sentinelReplaceMaster(c *Cell) {
	r := redisAdmin(c)
	redisDo(c, r.Replicas, "config", "set", "replica-priority", 0)
	added := redisAddReplica(c)
	time.Sleep(22 * time.Second) // Sentinels read the master's INFO every 10 s, and then the replica's
	sentinelSwitchOver(c)
	redisAwaitInfo(c, added, "role:master")
	c.Must(errors.Join(r.Masters[0].Kill(), r.Sentinels[0].Kill()))
}
