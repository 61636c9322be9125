package redis

import (
	"cmp"
	"fmt"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/storekit/redisconn"
	"github.com/interlock-go/lock/internal/storekit/slot"
)

// acquireRequest returns the request for a lock: a plain SET if there are no tokens and the lock is
// probably free.
func (s *store) acquireRequest(c *driver.Claim, x *exchange) redisconn.Request {
	e, _ := c.Data.(*claimState)
	first := e == nil
	if first {
		e = &claimState{keys: s.keyspace.Keys(c.Name)}
		c.Data = e
	}
	x.ttl = redisconn.NewLife(c.TTL, c.Sent)
	if c.Others > 0 {
		return s.acquireSharedRequest(c, e, x)
	}
	if first && s.counters == nil && !s.contended.has(c.Name) {
		return x.setRequest(c, e)
	}
	channel := s.channelFor(c, e)
	args := append(make([]any, 0, 10), &e.keys.Lock, &e.keys.Queue, &e.keys.Waiters, e.keys.Void())
	if s.counters != nil {
		args = append(args, s.counters.key(e.keys.Lock))
	}
	keys := len(args)
	return acquireScript.Run(keys, append(args, &c.ID, &c.Owner, &x.ttl, channel, offerTTL(c).Milliseconds())...)
}

// setRequest returns a plain SET for a lock.
func (x *exchange) setRequest(c *driver.Claim, e *claimState) redisconn.Request {
	x.value = c.ID + " 0 " + c.Owner
	x.words = [...]any{"set", &e.keys.Lock, &x.value, "NX", "PX", &x.ttl}
	return redisconn.Command(x.words[:]...)
}

// handleAcquire reads the reply to acquireRequest. replicaErr is the error if too few replicas have what was
// granted.
func (s *store) handleAcquire(c *driver.Claim, x *exchange, replicaErr error) {
	e := c.Data.(*claimState)
	switch reply := x.Val().(type) {
	case nil:
		c.Err = classifyError(x.Err())
		unsent := x.ttl.Sent.IsZero() || redisconn.Unsent(x.Err())
		e.unanswered = e.unanswered || !unsent && !redisconn.Answered(x.Err())
		if unsent && !e.unanswered && e.wakeup == nil {
			c.State = driver.Gone
		}
	case []any:
		s.handleHeld(c, e, reply)
	default: // OK, or the token, or the number of a slot
		if replicaErr != nil {
			c.Err = replicaErr
			return
		}
		c.State, c.From = driver.Granted, x.ttl.Sent
		number, _ := reply.(int64)
		if c.Others == 0 {
			c.Token = number
		} else if slot.Is(c.Others) {
			c.Slot, e.slot = int(number)+1, slot.Mark(int(number))
		}
		if e.wakeup != nil {
			s.sub.Leave(c.ID)
		}
	}
}

// handleHeld reads {the lock's value, its time left in ms, how many wait before the claim}.
func (s *store) handleHeld(c *driver.Claim, e *claimState, reply []any) {
	if len(reply) != 3 {
		c.Err = fmt.Errorf("%w: unexpected reply of %d elements", driver.ErrUnsupported, len(reply))
		return
	}
	s.contended.add(c.Name)
	value, _ := reply[0].(string)
	left, _ := reply[1].(int64)
	before, _ := reply[2].(int64)
	if left >= 0 { // else it has no end
		c.Left = time.Duration(max(left, 1)) * time.Millisecond
	}
	c.Holder = s.keyspace.Holder(value)
	c.State = driver.Held
	if e.unanswered { // Queued, unlike Held, makes package lock call Free
		c.State = driver.Queued
	}
	if e.wakeup != nil {
		c.State, c.Again = driver.Queued, redisconn.LookAgain(c.Left, before)
		if s.keyspace.Raw {
			c.Again = redisconn.RawPollDelay(c.Left)
		} else if e.polls > 0 { // short holds pass on quickly, long ones cost few requests
			c.Again = min(redisconn.LookOften(c.Left), time.Duration(e.polls)*pollStep)
		}
	}
}

// rejectAcquires fails each Take that must not be sent, because the server may evict locks or
// the name is reserved. It returns the other claims.
func (s *store) rejectAcquires(claims []*driver.Claim) (others []*driver.Claim) {
	var refusal error
	if evicts := s.evicts.Load(); evicts != nil {
		refusal = *evicts
	} else if s.pool != nil {
		refusal = s.pool.Refusal()
	} else if s.nodes != nil && s.cluster {
		refusal = s.nodes.Pool(s.ServerOf(claims[0].Name)).Refusal()
	}
	if refusal == nil && !s.keyspace.Raw {
		return claims
	}
	for _, c := range claims {
		if err := cmp.Or(s.keyspace.CheckName(c.Name), refusal); err == nil || c.Op != driver.Take {
			others = append(others, c)
		} else if c.Err = err; c.Data == nil {
			c.State = driver.Gone
		}
	}
	return others
}
