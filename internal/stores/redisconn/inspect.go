package redisconn

import (
	"cmp"
	"context"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock/driver"
)

// inspectScript reads the holders of a lock, and its waiters, without those that have not
// asked lately.
//
// KEYS lock, queue, waiters, void, holders.
// ARGV "1" to read the waiters
//
// It answers the lock's value, or ""; its time left in ms; the number of holders in the
// key holders; the time in µs; the value and the time left of each of those holders; the id and
// the entry of each waiter.
var inspectScript = NewScript(`
local held = redis.call('GET', KEYS[1])
if held and redis.call('ZRANK', KEYS[4], string.match(held, '^%w*')) then
  held = nil -- a late copy of a request that was given up took it
end
local t = redis.call('TIME')
local answer = {held == '' and '?' or held or '', redis.call('PTTL', KEYS[1]), 0, t[1] * 1000000 + t[2]}
local now = t[1] * 1000 + math.floor(t[2] / 1000)
if held and string.sub(held, 1, 2) == '* ' then
  local holders = redis.call('ZRANGE', KEYS[5], 0, -1, 'WITHSCORES')
  for i = 1, #holders, 2 do
    if tonumber(holders[i + 1]) > now then
      answer[3] = answer[3] + 1
      answer[#answer + 1] = holders[i]
      answer[#answer + 1] = tonumber(holders[i + 1]) - now
    end
  end
end
if ARGV[1] ~= '1' then
  return answer
end
for _, id in ipairs(redis.call('ZRANGE', KEYS[2], 0, -1)) do
  local entry = redis.call('HGET', KEYS[3], id) or ''
  if tonumber(string.match(entry, '^%d+') or 0) >= now then
    answer[#answer + 1] = id
    answer[#answer + 1] = entry
  end
end
return answer
`)

// Inspect returns the holders and the waiters that a server has for a lock.
func (ks Keyspace) Inspect(ctx context.Context, client goredis.UniversalClient, name string) ([]driver.Entry, error) {
	if err := ks.CheckName(name); err != nil {
		return nil, err
	}
	r := ks.inspectRequest(name, true)
	Send(ctx, client, r)
	return ks.inspectResult(name, r)
}

func (ks Keyspace) inspectRequest(name string, withWaiters bool) *Request {
	k := ks.Keys(name)
	return new(inspectScript.Run(5, k.Lock, k.Queue, k.Waiters, k.Void(), k.Holders(), withWaiters))
}

// inspectResult returns the entries in the answer to an inspectRequest.
func (ks Keyspace) inspectResult(name string, r *Request) ([]driver.Entry, error) {
	if r.Err() != nil {
		return nil, Explain(r.Err())
	}
	answer, _ := r.Val().([]any)
	if len(answer) < 4 {
		return nil, fmt.Errorf("%w: unexpected reply %v", driver.ErrUnsupported, r.Val())
	}
	var all []driver.Entry
	together, _ := answer[2].(int64)
	now, _ := answer[3].(int64)
	waiters := 4 + 2*int(together)
	if value, _ := answer[0].(string); value != "" && together == 0 {
		left, _ := answer[1].(int64)
		all = append(all, ks.holderEntry(name, value, time.Duration(left)*time.Millisecond, now))
	}
	for i := 4; i+1 < min(waiters, len(answer)); i += 2 {
		value, _ := answer[i].(string)
		left, _ := answer[i+1].(int64)
		e := entryOf(name, value, time.Duration(left)*time.Millisecond, now)
		e.Token = 0 // entryOf has read how many others the holder allows
		all = append(all, e)
	}
	for i := waiters; i+1 < len(answer); i += 2 {
		id, _ := answer[i].(string)
		text, _ := answer[i+1].(string)
		all = append(all, driver.Entry{Name: name, ID: id, Owner: waiterOwner.ReplaceAllString(text, ""), Waits: true})
	}
	return all, nil
}

// waiterOwner matches what comes before the owner in a waiter's entry: numbers, and the
// name of a channel.
var waiterOwner = regexp.MustCompile(`^([\d-]+ )+\S+ `)

// ForeignID is the ID of a holder whose raw key Interlock did not write. The value is not shown:
// it is another library's proof of ownership, or application data.
const ForeignID = "foreign"

// ownValue matches the values that Interlock writes to a lock's key.
var ownValue = regexp.MustCompile(`^([0-9A-Z]{26}!? \+?\d+(-\d+)?|\* [0r]) `)

// Holder returns the owner label in the value of a lock's key, or "", and the result of [HeldFor].
func (ks Keyspace) Holder(value string, left time.Duration, now int64) (owner string, heldFor time.Duration) {
	e := ks.holderEntry("", value, left, now)
	return e.Owner, e.HeldFor
}

func (ks Keyspace) holderEntry(name, value string, left time.Duration, now int64) driver.Entry {
	if ks.Raw && !ownValue.MatchString(value) {
		value = ForeignID
	}
	return entryOf(name, value, left, now)
}

// entryOf reads the value of a lock's key. A value that Interlock did not write counts as a
// holder too.
func entryOf(name, value string, left time.Duration, now int64) driver.Entry {
	e := driver.Entry{Name: name, ID: value, Left: max(left, 0)}
	if part := strings.SplitN(value, " ", 3); len(part) == 3 {
		e.Owner = part[2]
		e.HeldFor = HeldFor(value, left, now)
		e.Token, _ = strconv.ParseInt(part[1], 10, 64)
		e.ID, e.Lost = strings.CutSuffix(part[0], "!")
	}
	return e
}

// revokeScript marks a lock as taken away if the holder still has it. The holder can then
// release it, but no longer renew it. Its time to live does not change, unless it has none. Some
// tools copy keys so, and the lock of a dead holder would stay for ever. Five minutes are more than
// most times to live, in case the holder is alive.
//
// A released lock that only MinHold keeps has a plus sign before its token, and is deleted.
//
// KEYS lock
// ARGV id
//
// It answers 1, or 0 if that holder does not have the lock, or -1 if several hold it.
var revokeScript = NewScript(`
local held, id = redis.call('GET', KEYS[1]), ARGV[1]
if held and string.sub(held, 1, 2) == '* ' then
  return -1
end
if held and string.sub(held, 1, #id + 2) == id .. ' +' then
  return redis.call('DEL', KEYS[1])
elseif held and string.sub(held, 1, #id + 1) == id .. ' ' then
  local left = redis.call('PTTL', KEYS[1]) -- a server at maxmemory refuses a script whose first write is SET
  redis.call('PEXPIRE', KEYS[1], left < 0 and 300000 or left + 1)
  redis.call('SET', KEYS[1], id .. '!' .. string.sub(held, #id + 1), 'XX', 'KEEPTTL')
elseif not held or string.sub(held, 1, #id + 1) ~= id .. '!' then
  return 0
end
if redis.call('PTTL', KEYS[1]) == -1 then
  redis.call('PEXPIRE', KEYS[1], 300000)
end
return 1
`)

// revokeSharedScript removes a reader or slot holder that has released the lock, and that
// only MinHold keeps. For the id "*" it removes a mark that has no holders.
//
// KEYS lock, holders
// ARGV id
//
// It answers 1, or 0 if there is no such holder, or -1 if the holder has not released.
var revokeSharedScript = NewScript(`
if string.sub(redis.call('GET', KEYS[1]) or '', 1, 2) ~= '* ' then
  return 0
end
local holders = redis.call('ZRANGE', KEYS[2], 0, -1)
for _, holder in ipairs(holders) do
  local id, released = string.match(holder, '^(%S+) [%d#]+(%+?)')
  if id == ARGV[1] then
    if released == '' then
      return -1
    end
    redis.call('ZREM', KEYS[2], holder)
    local t, expires = redis.call('TIME'), #holders > 1 and redis.call('ZRANGE', KEYS[2], -1, -1, 'WITHSCORES')[2]
    redis.call('PEXPIRE', KEYS[1], expires and expires - t[1] * 1000 - math.floor(t[2] / 1000) or 0)
    return 1
  end
end
return ARGV[1] == '*' and #holders == 0 and redis.call('DEL', KEYS[1]) or 0
`)

// Revoke marks the lock of a holder as taken away.
func (ks Keyspace) Revoke(ctx context.Context, client goredis.UniversalClient, e driver.Entry) error {
	if ks.Raw && e.ID == ForeignID {
		return fmt.Errorf("%w: the key was not written by Interlock: stop its holder and let it expire", driver.ErrUnsupported)
	}
	k := ks.Keys(e.Name)
	r := revokeScript.Run(1, k.Lock, e.ID)
	if Send(ctx, client, &r); r.Val() == int64(-1) {
		r = revokeSharedScript.Run(2, k.Lock, k.Holders(), e.ID)
		Send(ctx, client, &r)
	}
	switch {
	case r.Err() != nil:
		return Explain(r.Err())
	case r.Val() == int64(-1):
		return fmt.Errorf("%w: cannot break a shared lock or semaphore slot on Redis: stop %s and wait for its TTL", driver.ErrUnsupported, cmp.Or(e.Owner, "its holder"))
	case r.Val() != int64(1):
		return driver.ErrTaken
	}
	return nil
}
