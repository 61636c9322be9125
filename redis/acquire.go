package redis

import (
	"cmp"
	"fmt"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/storekit/slot"
	"github.com/interlock-go/lock/internal/stores/redisconn"
)

// acquireScript takes an exclusive lock if it is free or its key already contains the claim's ID, so
// the script is idempotent. It writes in both cases, so WAIT covers both. An offer to the claim (see
// releaseScript) becomes a lock in the same way. The key's value is "<id> <token> <owner>".
// Without a counter, "0-<TTL in ms>" stands for the token: see dateGrant.
//
// A new fencing token is the counter plus one or the server's time in microseconds, whichever is
// greater. A repeated request returns the same token, and never shortens the TTL.
//
// The key void contains a tombstone for each claim that was freed while a Take was unanswered. A
// late copy of this script does nothing for such a claim, and a lock that its late plain SET took
// counts as free.
//
//	KEYS  lock, queue, waiters, void [, counter]
//	ARGV  id, owner, TTL in ms, channel or "" if the claim does not queue, TTL of an offer in ms
//
// The reply is the token, or 0 without a counter. If a different claim holds the lock, the reply is
// {the lock's value, its remaining TTL, the number of waiters ahead, the time in µs}.
var acquireScript = redisconn.NewScript(`
local id, owner, ttl, channel, offer = unpack(ARGV)
if redis.call('ZRANK', KEYS[4], id) then
  return redis.error_reply('ERR acquisition was abandoned')
end
local held = redis.call('GET', KEYS[1])
local mine = held and string.sub(held, 1, #id + 1) == id .. ' '
if held and not mine and not redis.call('ZRANK', KEYS[4], string.match(held, '^%S*')) then
  local left, others, last = redis.call('PTTL', KEYS[1]), '0', nil
` + enqueue + `
end
if mine and string.sub(held, #id + 2, #id + 2) == '+' then
  return redis.error_reply('ERR acquisition was already released')
end
local token = 0
if KEYS[5] then
  token = mine and tonumber(string.match(held, '^%S+ (%d+)')) or 0
  if token == 0 then
    -- The time carries on where a counter was lost with its server's memory.
    local t = redis.call('TIME')
    local most = 9007199254740991 -- from there on numbers have gaps
    local last = tonumber(redis.call('GET', KEYS[5]) or 0)
    token = (last or 0) < most and math.max(redis.call('INCR', KEYS[5]), t[1] * 1000000 + t[2]) or most + 1
    if token > most then
      return redis.error_reply('ERR value is not an integer below 2^53')
    end
    redis.call('SET', KEYS[5], string.format('%.0f', token))
  end
end
local value = id .. ' ' .. (KEYS[5] and string.format('%.0f', token) or '0-' .. ttl) .. ' ' .. owner
if mine then -- the request may be a late copy, which must not cut what was added since
  local left = redis.call('PTTL', KEYS[1])
  ttl = math.max(tonumber(ttl), left)
  if string.sub(held, #id + 2, #id + 3) == '0-' then -- unlike an offer
` + dateGrant + `
    value = held
  end
end
redis.call('SET', KEYS[1], value, 'PX', ttl)
if channel ~= '' and redis.call('ZREM', KEYS[2], id) == 1 then
  redis.call('HDEL', KEYS[3], id)
end
return token
`)

// acquireRequest returns the request for a Take. The first Take of an exclusive lock is a plain SET
// if the store issues no fencing tokens and the lock is probably free. Otherwise it is a script.
func (st *store) acquireRequest(c *driver.Claim, x *exchange) redisconn.Request {
	cs, _ := c.Data.(*claimState)
	first := cs == nil
	if first {
		cs = &claimState{keys: st.keyspace.Keys(c.Name)}
		c.Data = cs
	}
	x.ttl = redisconn.NewLife(c.TTL, c.Sent)
	if c.Others > 0 {
		return st.acquireSharedRequest(c, cs, x)
	}
	if first && st.counters == nil && !st.contended.has(c.Name) {
		return x.setRequest(c, cs)
	}
	channel := st.channelFor(c, cs)
	args := append(make([]any, 0, 10), &cs.keys.Lock, &cs.keys.Queue, &cs.keys.Waiters, cs.keys.Void())
	if st.counters != nil {
		args = append(args, st.counters.key(cs.keys.Lock))
	}
	keys := len(args)
	return acquireScript.Run(keys, append(args, &c.ID, &c.Owner, &x.ttl, channel, offerTTL(c).Milliseconds())...)
}

// setRequest returns a plain SET that takes the lock only if its key does not exist.
func (x *exchange) setRequest(c *driver.Claim, cs *claimState) redisconn.Request {
	x.value = c.ID + " 0-" + x.ttl.String() + " " + c.Owner
	x.words = [...]any{"set", &cs.keys.Lock, &x.value, "NX", "PX", &x.ttl}
	return redisconn.Command(x.words[:]...)
}

// handleAcquire turns the reply to acquireRequest into the claim's answer. The claim is Granted only
// if the server granted the lock and the checks of the replicas let that count.
// Trust counts from the time at which the request was sent.
func (st *store) handleAcquire(c *driver.Claim, x *exchange, v verdict) {
	cs := c.Data.(*claimState)
	switch reply := x.Val().(type) {
	case nil:
		handleAcquireError(c, cs, x)
	case []any:
		st.handleHeld(c, cs, reply)
	default: // OK, or the token, or the number of a slot
		if c.Err = v.of(c); c.Err != nil {
			cs.written = true
			return
		}
		c.State = driver.Granted
		cs.confirmedTTL.Store(int64(c.TTL))
		c.From = x.ttl.Sent
		number, _ := reply.(int64)
		if c.Others == 0 {
			c.Token = number
		} else if slot.Is(c.Others) {
			c.Slot = int(number) + 1
			cs.slot = slot.Mark(int(number))
		}
		if cs.wakeup != nil {
			st.conn.Sub.Leave(c.ID)
		}
	}
}

// handleAcquireError answers a Take that failed. The claim is Gone if this request had no effect, no
// earlier Take may still arrive, and the claim never queued or wrote its key. Otherwise it stays Unknown, so that
// package lock calls Free.
func handleAcquireError(c *driver.Claim, cs *claimState, x *exchange) {
	c.Err = classifyError(x.Err())
	noEffect := x.ttl.Sent.IsZero() || redisconn.Unsent(x.Err())
	mayBeQueued := cs.wakeup != nil
	switch {
	case cs.unanswered: // an earlier Take may still arrive
	case !noEffect:
		cs.unanswered = !redisconn.Answered(x.Err())
	case !mayBeQueued && !cs.written:
		c.State = driver.Gone
	}
}

// handleHeld answers a Take that found the lock held. The claim is Held only if it needs no Free: it
// is not in the queue, and no earlier Take has written or may still arrive. Otherwise it is Queued.
//
// The reply is that of acquireScript or acquireSharedScript.
func (st *store) handleHeld(c *driver.Claim, cs *claimState, reply []any) {
	if len(reply) < 4 {
		c.Err = fmt.Errorf("%w: unexpected reply of %d elements", driver.ErrUnsupported, len(reply))
		return
	}
	st.contended.add(c.Name)
	value, _ := reply[0].(string)
	left, _ := reply[1].(int64)
	waitersAhead, _ := reply[2].(int64)
	now, _ := reply[3].(int64)
	if left >= 0 { // negative if no expiry is known
		c.Left = time.Duration(max(left, 1)) * time.Millisecond
	}
	c.Holder, c.HeldFor = st.keyspace.Holder(value, c.Left, now)
	if len(reply) > 4 {
		member, _ := reply[4].(string)
		c.HeldFor = redisconn.HeldFor(member, 0, now)
	}
	c.State = driver.Held
	if cs.unanswered || cs.written {
		c.State = driver.Queued
	}
	if cs.wakeup != nil {
		c.State = driver.Queued
		c.Again = redisconn.LookAgain(c.Left, waitersAhead)
		if cs.poller != nil {
			c.Again = cs.poller.Pause(c, value, c.Left, waitersAhead)
		}
		if st.keyspace.Raw {
			c.Again = max(c.Again, st.foreign.Yield(c, value, c.Left))
		}
	}
}

// rejectAcquires fails each Take that must not be sent, because the server may evict locks or
// the name is reserved. It returns the other claims.
func (st *store) rejectAcquires(claims []*driver.Claim) (others []*driver.Claim) {
	refusal := st.conn.Refusal(st.ServerOf(claims[0].Name))
	if refusal == nil && !st.keyspace.Raw {
		return claims
	}
	for _, c := range claims {
		err := cmp.Or(st.keyspace.CheckName(c.Name), refusal)
		if err == nil || c.Op != driver.Take {
			others = append(others, c)
			continue
		}
		c.Err = err
		if c.Data == nil { // the claim has sent nothing, so it needs no Free
			c.State = driver.Gone
		}
	}
	return others
}
