package redis

import (
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/storekit/redisconn"
)

// releaseRequest returns the request that frees the lock, makes it end after Keep, or takes the claim
// out of the queue.
func (s *store) releaseRequest(c *driver.Claim) redisconn.Request {
	e := c.Data.(*claimState)
	if e.wakeup != nil {
		s.sub.Leave(c.ID)
	}
	if c.Others > 0 {
		return s.releaseSharedRequest(c, e, e.sharedKeys())
	}
	args := append(make([]any, 0, 9), &e.keys.Lock, &e.keys.Queue, &e.keys.Waiters)
	if e.unanswered {
		args = append(args, e.keys.Void())
	}
	keys := len(args)
	args = append(args, &c.ID, &s.channels, s.listeners(), c.Keep.Milliseconds())
	if e.unanswered {
		args = append(args, c.TTL.Milliseconds())
	}
	return releaseScript.Run(keys, args...)
}

// listeners returns "counted" if PUBLISH counts all who hear a message. With raw keys it
// returns "foreign": other libraries poll for a missing key, and would starve if every release
// offered the lock to the queue.
func (s *store) listeners() any {
	if s.keyspace.Raw {
		return "foreign"
	}
	if s.sharded {
		return ""
	}
	return "counted"
}

// handleRelease reads the reply to releaseRequest: see releaseScript.
func handleRelease(c *driver.Claim, r *redisconn.Request) {
	switch late, ok := r.Val().(int64); {
	case r.Err() != nil:
		c.Err = classifyError(r.Err())
	case !ok:
		c.Err = errShortReply
	case late < 0:
		if c.State, c.Err = driver.Gone, driver.ErrTaken; late < -1 {
			c.State, c.Again = driver.Held, cleanupDelay(time.Duration(-1-late)*time.Millisecond)
		}
	case late > 0:
		c.State, c.Again = driver.Held, cleanupDelay(time.Duration(late)*time.Millisecond)
	case c.Keep > 0:
		c.State, c.Left = driver.Granted, c.Keep
	default:
		c.State = driver.Gone
	}
}

// cleanupDelay returns the pause before a claim is freed again, if a copy of its request may
// still arrive within left. The pauses grow: most copies come soon, and what they take
// keeps nobody out.
func cleanupDelay(left time.Duration) time.Duration {
	return min(left, max(2*time.Second, 3*(maxRequestDelay-left)))
}
