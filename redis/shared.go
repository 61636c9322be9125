package redis

import (
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/stores/redisconn"
)

// sharedKeys returns the keys of the scripts in scripts_shared.go, with room for their arguments.
func (cs *claimState) sharedKeys() []any {
	return append(make([]any, 0, 14), &cs.keys.Lock, &cs.keys.Queue, &cs.keys.Waiters, cs.keys.Holders())
}

func (st *store) acquireSharedRequest(c *driver.Claim, cs *claimState, x *exchange) redisconn.Request {
	mayBeMember := cs.unanswered || cs.written || cs.confirmedTTL.Load() != 0
	if !mayBeMember { // a repeated request must name the same member
		cs.granted = time.Now().UnixMicro()
	}
	args := append(cs.sharedKeys(), cs.keys.Void())
	return acquireSharedScript.Run(len(args), append(args,
		&c.ID, &c.Owner, &x.ttl, st.channelFor(c, cs), offerTTL(c).Milliseconds(), c.Others, &st.channels, st.listeners(), cs.granted)...)
}

func (st *store) releaseSharedRequest(c *driver.Claim, cs *claimState, keys []any) redisconn.Request {
	args := keys
	if cs.unanswered {
		args = append(args, cs.keys.Void())
	}
	return releaseSharedScript.Run(len(args), append(args,
		&c.ID, &st.channels, st.listeners(), c.Keep.Milliseconds(), c.TTL.Milliseconds(), c.Others, &c.Owner, cs.slot, cs.granted)...)
}
