package transport

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock/internal/storekit/checkup"
	"github.com/interlock-go/lock/internal/stores/redisconn"
	"github.com/interlock-go/lock/redis/internal/replicas"
)

// checkReplicas checks whether locks wait for the replicas of the master at addr, and for how long.
func (c *Client) checkReplicas(ctx context.Context, master goredis.UniversalClient, addr string, found replicas.Info) []checkup.Finding {
	const unprotected = "after a failover the new master may lack a held lock, which allows a second holder"
	confirmed, err := c.checkWait(ctx, master, found)
	switch n := len(found.Attached); {
	case err != nil:
		return refusedAtOpen(addr, err)
	case n > 0 && c.replicas.required < 0:
		return []checkup.Finding{{
			Grave: true, What: fmt.Sprintf("%s: locks do not wait for its %d replicas", addr, n),
			Why: unprotected, Mend: "remove the URL parameter replicas=0",
		}}
	case n == 0 && confirmed < 0:
		return []checkup.Finding{checkup.Unchecked(addr+": replicas",
			"the server shows none and lacks WAIT; if it has one, "+unprotected, "ask the provider, or use fencing tokens")}
	case n == 0:
		return nil
	}
	slow, delay, err := replicas.Slow(found, func(n int) (string, error) { return c.sendReplicated(ctx, master, addr, n) })
	if err != nil || slow == nil { // other checks report a server that refuses
		return nil
	}
	return []checkup.Finding{{
		What: fmt.Sprintf("%s: replica %s takes %v to confirm a write", addr, strings.Join(slow, " and "), delay.Round(time.Millisecond)),
		Why:  "each new lock waits for it, or goes on without it and gets a second holder if it is promoted",
		Mend: "move it closer to the master, or reduce its load; if it must never be promoted, let it replicate another replica instead of the master",
	}}
}

// setAndDelete is replicated, but no client sees its key.
const setAndDelete = `return redis.call('set', KEYS[1], '', 'NX') and redis.call('del', KEYS[1]) or 0`

// sendReplicated sends something that reaches the replicas of the master at addr, but changes no data.
// It waits for n of them, and returns the master's INFO.
func (c *Client) sendReplicated(ctx context.Context, master goredis.UniversalClient, addr string, n int) (string, error) {
	write := redisconn.Command("publish", c.o.Channels+"doctor", "")
	if c.Cluster { // which does not replicate messages
		write = redisconn.Command("eval", setAndDelete, 1, c.unusedKeyAt(ctx, addr))
	}
	wait := redisconn.Command("wait", n, replicas.WaitTimeout.Milliseconds())
	info := redisconn.Command("info", "replication")
	if n == 0 {
		redisconn.Send(ctx, master, &write, &info)
	} else {
		redisconn.Send(ctx, master, &write, &wait, &info)
	}
	text, _ := info.Val().(string)
	return text, cmp.Or(write.Err(), wait.Err(), info.Err())
}

// unusedKeyAt returns a key that no lock has, and that the Cluster's master at addr most likely serves.
func (c *Client) unusedKeyAt(ctx context.Context, addr string) (key string) {
	for i := range 1000 {
		key = c.o.Keyspace.Internal() + "doctor:" + strconv.Itoa(i)
		if master, err := c.masters.MasterForKey(ctx, key); err != nil || master.Options().Addr == addr {
			break
		}
	}
	return key
}
