package redis

import (
	"context"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/stores/redisconn"
)

// The keys of a lock are defined by redisconn.Keyspace, and the token counters in token.go.

// isSlotMigrating reports whether to ask once more without the keys of the queue. While a Cluster moves a
// hash slot it refuses scripts whose keys are not all on one side. The keys of the queue are
// on neither if nobody waits. Tokens, and grants of locks with several holders, need keys that may be missing.
func (st *store) isSlotMigrating(c *driver.Claim, err error) bool {
	if err == nil || !goredis.HasErrorPrefix(err, "TRYAGAIN") {
		return false
	}
	if c.Op == driver.Free {
		return !c.Data.(*claimState).unanswered
	}
	return st.counters == nil && c.Others == 0
}

// retryWithLockKey repeats a request without the keys of the queue: see isSlotMigrating.
func (st *store) retryWithLockKey(ctx context.Context, c *driver.Claim, x *exchange) {
	cs := c.Data.(*claimState)
	switch {
	case c.Op == driver.Take:
		x.ttl = redisconn.NewLife(c.TTL, c.Sent)
		x.Request = x.setRequest(c, cs)
	case c.Others > 0:
		x.Request = st.releaseSharedRequest(c, cs, []any{&cs.keys.Lock, &cs.keys.Lock, &cs.keys.Lock, cs.keys.Holders()})
	default:
		x.Request = releaseScript.Run(1, &cs.keys.Lock, &c.ID, &st.channels, st.listeners(), c.Keep.Milliseconds())
	}
	v := st.send(ctx, []*driver.Claim{c}, []*redisconn.Request{&x.Request})
	switch {
	case c.Op == driver.Free:
		st.handleRelease(c, &x.Request, v)
	case redisconn.IsEmpty(x.Err()):
		st.handleHeld(c, cs, []any{"", int64(-1), int64(0), int64(0)})
	default:
		st.handleAcquire(c, x, v)
	}
}
