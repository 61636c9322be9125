package redis

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/stores/redisconn"
)

// renewScript renews each lock whose key contains the claim's ID. It never shortens a TTL, because a
// request may arrive late. It does not renew a released lock that MinHold keeps, so that no ticket
// can resume that lock.
//
//	KEYS  locks
//	ARGV  id and TTL in ms, for each lock
//
// The reply for each lock is 1 if it was renewed, -1 if Break has revoked it, and 0 otherwise.
var renewScript = redisconn.NewScript(`
local answers = {}
for i, key in ipairs(KEYS) do
  local id, held = ARGV[2 * i - 1], redis.pcall('GET', key)
  answers[i] = 0
  if type(held) == 'string' and string.sub(held, 1, #id + 1) == id .. ' ' and string.sub(held, #id + 2, #id + 2) ~= '+' then
    local stored, left = held, redis.call('PTTL', key)
    local ttl = math.max(tonumber(ARGV[2 * i]), left)
` + dateGrant + `
    redis.call('PEXPIRE', key, ttl) -- first: a server that is out of memory refuses a script that begins with SET
    if held ~= stored then
      redis.call('SET', key, held, 'PX', ttl)
    end
    answers[i] = 1
  elseif type(held) == 'string' and string.sub(held, 1, #id + 1) == id .. '!' then
    answers[i] = -1
  elseif type(held) ~= 'table' then
    local refused = ` + replicaCheck + `
    if refused then
      return refused
    end
  end
end
return answers
`)

// The replies of a renewal script for a lock that it did not renew.
const (
	renewNotHeld int64 = 0
	renewRevoked int64 = -1 // by Break; only from renewScript
)

// renew renews each shared lock or semaphore slot with a separate script. It renews the exclusive
// locks with one script, unless their keys may be on different shards.
func (st *store) renew(ctx context.Context, claims []*driver.Claim) {
	for _, c := range claims {
		c.Data.(*claimState).renewed.Store(true)
	}
	isShared := func(c *driver.Claim) bool { return c.Others > 0 }
	if slices.ContainsFunc(claims, isShared) {
		var exclusive, shared []*driver.Claim
		for _, c := range claims {
			if isShared(c) {
				shared = append(shared, c)
			} else {
				exclusive = append(exclusive, c)
			}
		}
		st.renewShared(ctx, shared)
		claims = exclusive
		if len(claims) == 0 {
			return
		}
	}
	if len(claims) == 1 || st.conn.Sharded || st.renewSingly.Load() {
		st.renewExclusive(ctx, claims, 1)
		return
	}
	st.renewExclusive(ctx, claims, len(claims))
	st.recheckBatch(ctx, claims)
}

// recheckBatch repeats, with one script per lock, the renewals of a batch that may have failed
// because of a sharding proxy. Such a proxy rejects the script, or routes it by its first key to a
// server that lacks the other keys. So a missing lock counts as lost only if it was the first key of
// its script. If a repeated renewal succeeds, the store uses one script per lock from then on.
func (st *store) recheckBatch(ctx context.Context, claims []*driver.Claim) {
	var unconfirmed []*driver.Claim
	for i, c := range claims {
		mayBeMisrouted := i > 0 && errors.Is(c.Err, driver.ErrTaken)
		if mayBeMisrouted || mayBeProxyRejection(c.Err) {
			c.Answer = driver.Answer{}
			unconfirmed = append(unconfirmed, c)
		}
	}
	if len(unconfirmed) > 0 {
		st.renewExclusive(ctx, unconfirmed, 1)
		if slices.ContainsFunc(unconfirmed, func(c *driver.Claim) bool { return c.State == driver.Granted }) {
			st.renewSingly.Store(true)
		}
	}
}

// mayBeProxyRejection reports whether err is an error reply other than a server's known refusals.
func mayBeProxyRejection(err error) bool {
	return redisconn.Answered(err) && !redisconn.Unsent(err)
}

// sendRenewals sends the requests, the first with its script's source. The server may have lost its
// script cache, and a distant server leaves time for only one round trip.
func (st *store) sendRenewals(ctx context.Context, claims []*driver.Claim, requests []*redisconn.Request) verdict {
	requests[0].UseSource()
	return st.send(ctx, claims, requests)
}

// renewExclusive renews exclusive locks in one round trip. A claim is Gone only if the script says
// so. batch, the number of locks in each script, is 1 or len(claims).
func (st *store) renewExclusive(ctx context.Context, claims []*driver.Claim, batch int) {
	exchanges := make([]exchange, len(claims)/batch)
	requests := make([]*redisconn.Request, 0, len(exchanges))
	for chunk := range slices.Chunk(claims, batch) {
		x := &exchanges[len(requests)]
		x.ttl = redisconn.NewLife(chunk[0].TTL, chunk[0].Sent)
		args := make([]any, 0, 3*batch)
		for _, c := range chunk {
			args = append(args, &c.Data.(*claimState).keys.Lock)
		}
		args = append(args, &chunk[0].ID, &x.ttl)
		for _, c := range chunk[1:] {
			args = append(args, &c.ID, c.TTL.Milliseconds())
		}
		x.Request = renewScript.Run(batch, args...)
		requests = append(requests, &x.Request)
	}
	v := st.sendRenewals(ctx, claims, requests)
	for i, c := range claims {
		x := &exchanges[i/batch]
		reply, _ := x.Val().([]any)
		switch {
		case len(reply) != batch:
			c.Err = classifyError(cmp.Or(x.Err(), errShortReply))
		case reply[i%batch] == renewNotHeld:
			c.State = driver.Gone
			c.Err = driver.ErrTaken
		case reply[i%batch] == renewRevoked:
			c.State = driver.Gone
			c.Err = driver.ErrRevoked
		default:
			handleRenewal(c, x, v)
		}
	}
}

// renewShared is renewExclusive for shared locks and semaphore slots, with one script per claim.
func (st *store) renewShared(ctx context.Context, claims []*driver.Claim) {
	exchanges := make([]exchange, len(claims))
	requests := make([]*redisconn.Request, len(claims))
	for i, c := range claims {
		x := &exchanges[i]
		x.ttl = redisconn.NewLife(c.TTL, c.Sent)
		cs := c.Data.(*claimState)
		// The lock's key replaces the two keys of the queue, which may not exist. While a Cluster
		// migrates the hash slot, it refuses a script that names a missing key.
		args := append(make([]any, 0, 10), &cs.keys.Lock, &cs.keys.Lock, &cs.keys.Lock, cs.keys.Holders())
		x.Request = renewSharedScript.Run(len(args), append(args, &c.ID, &c.Owner, &x.ttl, c.Others, cs.slot, cs.granted)...)
		requests[i] = &x.Request
	}
	v := st.sendRenewals(ctx, claims, requests)
	for i, c := range claims {
		reply, ok := requests[i].Val().(int64)
		switch {
		case !ok:
			c.Err = classifyError(cmp.Or(requests[i].Err(), errShortReply))
		case reply == renewNotHeld:
			c.State = driver.Gone
			c.Err = driver.ErrTaken
		default:
			handleRenewal(c, &exchanges[i], v)
		}
	}
}

// handleRenewal answers a claim whose lock the server has renewed. It is Granted if the checks of the
// replicas let that count. Trust counts from the time at which the request was sent.
func handleRenewal(c *driver.Claim, x *exchange, v verdict) {
	if c.Err = v.of(c); c.Err == nil {
		c.State = driver.Granted
		c.From = x.ttl.Sent
		c.Data.(*claimState).confirmedTTL.Store(int64(c.TTL))
	}
}
