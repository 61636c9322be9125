package redis

import (
	"slices"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/clock"
	"github.com/interlock-go/lock/internal/stores/redisconn"
)

// releaseScript offers the lock to the next waiter or deletes it, but only if its key contains the
// claim's ID. Otherwise it removes the claim from the queue.
//
// An offer is the lock's key with the waiter's ID and a short TTL. A message wakes the waiter, which
// then takes the lock with its own acquireScript. An offer to a dead or stopped waiter expires, and
// the other waiters find the lock free, because each polls once per LookEvery. The script skips
// waiters whose queue entry has expired. On a single server it also skips waiters that do not receive
// the message; in a Cluster, PUBLISH counts only the subscribers of one node.
//
// A lock that MinHold keeps gets a plus sign before its token, so that Break may delete it.
//
// An unanswered Take may reach the server after this release, and take the lock for an abandoned
// claim. In that case the caller passes the key void, in which the script leaves a tombstone for the
// claim. A lock whose holder has a tombstone counts as free. The caller also repeats the release
// until maxRequestDelay has passed, to delete such a lock.
//
//	KEYS  lock, queue, waiters [, void]; or the lock alone, see isSlotMigrating
//	ARGV  id, prefix of the channels, the result of store.listeners, Keep in ms [, TTL in ms]
//
// The reply is one integer with two results: whether the caller held the lock, and left, the
// time in ms during which the unanswered request may still arrive. Without void, left is 0.
//
//	reply >= 0    the caller held the lock, and left equals it
//	reply < 0     the caller did not hold it, and left is -1 - reply
var releaseScript = redisconn.NewScript(`
local id, channels, listeners, keep, ttl = unpack(ARGV)
local void = KEYS[4]
local held = redis.pcall('GET', KEYS[1])
local mine = type(held) == 'string' and string.sub(held, 1, #id) == id -- also if it was taken away
if mine and keep ~= '0' and string.sub(held, #id + 1, #id + 1) == ' ' then -- after Break others may have it
  local left = redis.call('PTTL', KEYS[1])
` + dateGrant + `
  redis.call('PEXPIRE', KEYS[1], keep) -- first: a server that is out of memory refuses a script that begins with SET
  redis.call('SET', KEYS[1], id .. ' +' .. string.match(held, '^%S+ %+?(.*)$'), 'PX', keep)
  return 0
end
if not KEYS[2] or mine and not void and (listeners == 'foreign' or redis.call('PTTL', KEYS[2]) == -2) then -- no offer to make
  return mine and redis.call('DEL', KEYS[1]) - 1 or -1
end

` + queueFunctions + `
if mine then
  pass()
else
  leave(id)
end
` + voiding + `return mine and 0 or -1
`)

// voiding is the end of a script that frees a lock. It maintains the key void (see releaseScript),
// a sorted set of tombstones: claim ids, each scored by the time at which it expires.
//
// Each call looks at the ten oldest tombstones, and removes those that have expired. That keeps
// the set small, because a call adds at most one. The claim's own tombstone is written by its first
// release. It outlives any lock that the late request can take, so that lock counts as free even if
// the caller dies. Once the request can no longer arrive, the next release removes the tombstone.
var voiding = `if void then
  local t = redis.call('TIME')
  local now, late = t[1] * 1000 + math.floor(t[2] / 1000), ` + lateFor + `
  local marks = redis.call('ZRANGE', void, 0, 9, 'WITHSCORES') -- few at a time are enough: one comes
  for i = 1, #marks, 2 do
    if marks[i] ~= id and tonumber(marks[i + 1]) < now then
      redis.call('ZREM', void, marks[i])
    end
  end
  local lives = 2 * late + ttl
  local rank = redis.call('ZRANK', void, id)
  local ends = rank and redis.call('ZRANGE', void, rank, rank, 'WITHSCORES')[2]
  if not ends then
    ends = now + lives
    redis.call('ZADD', void, string.format('%.0f', ends), id)
    redis.call('PEXPIRE', void, math.max(lives, redis.call('PTTL', void)))
  end
  local left = ends - late - ttl - now
  if left > 0 then
    return mine and left or -1 - left
  end
  redis.call('ZREM', void, id)
end
`

// releaseRequest returns the request that frees the lock, makes it expire after Keep, or removes the
// claim from the queue. After an unanswered Take, the request also leaves a tombstone for the claim.
func (st *store) releaseRequest(c *driver.Claim) redisconn.Request {
	cs := c.Data.(*claimState)
	if cs.wakeup != nil {
		st.conn.Sub.Leave(c.ID)
	}
	if c.Others > 0 {
		return st.releaseSharedRequest(c, cs, cs.sharedKeys())
	}
	args := append(make([]any, 0, 9), &cs.keys.Lock, &cs.keys.Queue, &cs.keys.Waiters)
	if cs.unanswered {
		args = append(args, cs.keys.Void())
	}
	keys := len(args)
	args = append(args, &c.ID, &st.channels, st.listeners(), c.Keep.Milliseconds())
	if cs.unanswered {
		args = append(args, c.TTL.Milliseconds())
	}
	return releaseScript.Run(keys, args...)
}

// listeners tells the scripts how to treat waiters. It returns "counted" if PUBLISH counts every
// subscriber, so that a count of 0 means a dead waiter. With raw keys it returns "foreign": other
// libraries poll for a missing key, and would starve if every release offered the lock to the queue.
func (st *store) listeners() any {
	if st.keyspace.Raw {
		return "foreign"
	}
	if st.conn.Sharded {
		return ""
	}
	return "counted"
}

// handleRelease turns the reply of releaseScript into the claim's answer. While an unanswered Take
// may still arrive, or a new master may have the lock, the claim is Held and not Gone, so that package
// lock repeats the Free.
func (st *store) handleRelease(c *driver.Claim, r *redisconn.Request, v verdict) {
	if r.Err() != nil {
		c.Err = classifyError(r.Err())
		return
	}
	reply, ok := r.Val().(int64)
	if !ok {
		c.Err = errShortReply
		return
	}
	cs := c.Data.(*claimState)
	isRepeated := cs.released.Load() != nil
	wasHolder := reply >= 0
	lateMillis := reply // for how long an unanswered Take may still arrive
	if !wasHolder {
		lateMillis = -1 - reply
		c.Err = driver.ErrTaken
	}
	switch {
	case lateMillis > 0:
		c.State = driver.Held
		c.Again = cleanupDelay(time.Duration(lateMillis) * time.Millisecond)
	case (wasHolder || isRepeated) && v.of(c) != nil:
		c.Err = v.of(c)
	case wasHolder && c.Keep > 0:
		c.State = driver.Granted
		c.Left = c.Keep
	case !isRepeated && c.Keep == 0 && st.mayFailOver(c.Name):
		cs.released.Store(&release{sent: c.Sent.Mono(), answered: clock.Mono()})
		c.State = driver.Held
	default:
		c.State = driver.Gone
	}
}

// release is a Free that the master has answered, with its times by clock.Mono.
type release struct{ sent, answered time.Duration }

// mayFailOver reports whether the client might reach a new master for name that lacks a release.
func (st *store) mayFailOver(name string) bool {
	return st.conn.MayFailOver() && st.conn.Master(st.ServerOf(name)).HasReplicas()
}

// skipConfirmedReleases answers each repeated Free whose release the replicas have. It returns the
// other claims.
func (st *store) skipConfirmedReleases(claims []*driver.Claim) []*driver.Claim {
	isConfirmed := func(c *driver.Claim) bool {
		if c.Op != driver.Free {
			return false
		}
		r := c.Data.(*claimState).released.Load()
		if r == nil || !st.conn.Master(st.ServerOf(c.Name)).Confirms(r.sent, r.answered) {
			return false
		}
		c.State = driver.Gone
		return true
	}
	if !slices.ContainsFunc(claims, isConfirmed) {
		return claims
	}
	return slices.DeleteFunc(slices.Clone(claims), isConfirmed)
}

// cleanupDelay returns the pause before the next Free of a claim whose Take may still arrive within
// left. The pauses grow, because most late requests arrive soon, and the tombstone makes a lock that
// they take count as free.
func cleanupDelay(left time.Duration) time.Duration {
	return min(left, max(2*time.Second, 3*(maxRequestDelay-left)))
}
