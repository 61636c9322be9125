package redis

import (
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/storekit/redisconn"
)

// sharedKeys returns the keys of the scripts in scripts_shared.go, with room for their arguments.
func (e *claimState) sharedKeys() []any {
	return append(make([]any, 0, 14), &e.keys.Lock, &e.keys.Queue, &e.keys.Waiters, e.keys.Holders())
}

func (s *store) acquireSharedRequest(c *driver.Claim, e *claimState, x *exchange) redisconn.Request {
	mayBeMember := e.unanswered || e.written || e.confirmedTTL.Load() != 0
	if !mayBeMember { // a repeated request must name the same member
		e.granted = time.Now().UnixMicro()
	}
	args := append(e.sharedKeys(), e.keys.Void())
	return acquireSharedScript.Run(len(args), append(args,
		&c.ID, &c.Owner, &x.ttl, s.channelFor(c, e), offerTTL(c).Milliseconds(), c.Others, &s.channels, s.listeners(), e.granted)...)
}

func (s *store) releaseSharedRequest(c *driver.Claim, e *claimState, keys []any) redisconn.Request {
	args := keys
	if e.unanswered {
		args = append(args, e.keys.Void())
	}
	return releaseSharedScript.Run(len(args), append(args,
		&c.ID, &s.channels, s.listeners(), c.Keep.Milliseconds(), c.TTL.Milliseconds(), c.Others, &c.Owner, e.slot, e.granted)...)
}
