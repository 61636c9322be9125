package redis

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/storekit/redisconn"
)

// renew renews the exclusive locks with one script, and each shared hold with its own.
func (s *store) renew(ctx context.Context, claims []*driver.Claim) {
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
		s.renewShared(ctx, shared)
		if claims = exclusive; len(claims) == 0 {
			return
		}
	}
	if len(claims) == 1 || s.sharded || s.renewSingly.Load() {
		s.renewExclusive(ctx, claims, 1)
		return
	}
	s.renewExclusive(ctx, claims, len(claims))

	// A sharding proxy rejects the script, or routes it by its first key to a server that
	// lacks the others. So a lock counts as lost only when a script of its own says so.
	var unconfirmed []*driver.Claim
	for i, c := range claims {
		if i > 0 && errors.Is(c.Err, driver.ErrTaken) || redisconn.Answered(c.Err) && !redisconn.Unsent(c.Err) {
			c.Answer = driver.Answer{}
			unconfirmed = append(unconfirmed, c)
		}
	}
	if len(unconfirmed) > 0 {
		s.renewExclusive(ctx, unconfirmed, 1)
		if slices.ContainsFunc(unconfirmed, func(c *driver.Claim) bool { return c.State == driver.Granted }) {
			s.renewSingly.Store(true)
		}
	}
}

// sendRenewals sends the first script with its source, since a server that is far away leaves
// time for only one round trip.
func (s *store) sendRenewals(ctx context.Context, claims []*driver.Claim, requests []*redisconn.Request) error {
	requests[0].UseSource()
	return s.send(ctx, claims, requests)
}

// renewExclusive renews claims in one round trip. batch, the number of locks in each script, is
// 1 or len(claims).
func (s *store) renewExclusive(ctx context.Context, claims []*driver.Claim, batch int) {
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
	replicaErr := s.sendRenewals(ctx, claims, requests)
	for i, c := range claims {
		x := &exchanges[i/batch]
		switch reply, _ := x.Val().([]any); {
		case len(reply) != batch:
			c.Err = classifyError(cmp.Or(x.Err(), errShortReply))
		case reply[i%batch] == int64(0):
			c.State, c.Err = driver.Gone, driver.ErrTaken
		case reply[i%batch] == int64(-1):
			c.State, c.Err = driver.Gone, driver.ErrRevoked
		case replicaErr != nil:
			c.Err = replicaErr
		default:
			c.State, c.From = driver.Granted, x.ttl.Sent
		}
	}
}

// renewShared renews the holds of locks that several may have, each by a script of its own.
func (s *store) renewShared(ctx context.Context, claims []*driver.Claim) {
	exchanges := make([]exchange, len(claims))
	requests := make([]*redisconn.Request, len(claims))
	for i, c := range claims {
		x := &exchanges[i]
		x.ttl = redisconn.NewLife(c.TTL, c.Sent)
		e := c.Data.(*claimState)
		// It names no key that may be missing: a Cluster that moves the slot would refuse it.
		args := append(make([]any, 0, 9), &e.keys.Lock, &e.keys.Lock, &e.keys.Lock, e.keys.Holders())
		x.Request = renewSharedScript.Run(len(args), append(args, &c.ID, &c.Owner, &x.ttl, c.Others, e.slot)...)
		requests[i] = &x.Request
	}
	replicaErr := s.sendRenewals(ctx, claims, requests)
	for i, c := range claims {
		switch answer, ok := requests[i].Val().(int64); {
		case !ok:
			c.Err = classifyError(cmp.Or(requests[i].Err(), errShortReply))
		case answer == 0:
			c.State, c.Err = driver.Gone, driver.ErrTaken
		case replicaErr != nil:
			c.Err = replicaErr
		default:
			c.State, c.From = driver.Granted, exchanges[i].ttl.Sent
		}
	}
}
