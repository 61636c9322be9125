package redis

import (
	"slices"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/clock"
	"github.com/interlock-go/lock/internal/storekit/redisconn"
)

// releaseRequest returns the request that frees the lock, makes it expire after Keep, or removes the
// claim from the queue. After an unanswered Take, the request also leaves a tombstone for the claim.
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

// listeners tells the scripts how to treat waiters. It returns "counted" if PUBLISH counts every
// subscriber, so that a count of 0 means a dead waiter. With raw keys it returns "foreign": other
// libraries poll for a missing key, and would starve if every release offered the lock to the queue.
func (s *store) listeners() any {
	if s.keyspace.Raw {
		return "foreign"
	}
	if s.sharded {
		return ""
	}
	return "counted"
}

// handleRelease turns the reply of releaseScript into the claim's answer. While an unanswered Take
// may still arrive, or a new master may have the lock, the claim is Held and not Gone, so that package
// lock repeats the Free.
func (s *store) handleRelease(c *driver.Claim, r *redisconn.Request, v verdict) {
	if r.Err() != nil {
		c.Err = classifyError(r.Err())
		return
	}
	reply, ok := r.Val().(int64)
	if !ok {
		c.Err = errShortReply
		return
	}
	e := c.Data.(*claimState)
	isRepeated := e.released.Load() != nil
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
	case !isRepeated && c.Keep == 0 && s.mayFailOver(c.Name):
		e.released.Store(&release{sent: c.Sent.Mono(), answered: clock.Mono()})
		c.State = driver.Held
	default:
		c.State = driver.Gone
	}
}

// release is a Free that the master has answered, with its times by clock.Mono.
type release struct{ sent, answered time.Duration }

// mayFailOver reports whether the client might reach a new master for name that lacks a release.
func (s *store) mayFailOver(name string) bool {
	return s.replicas.failsOver && s.replicas.required >= 0 && s.replicas.master(s.ServerOf(name)).HasReplicas()
}

// skipConfirmedReleases answers each repeated Free whose release the replicas have. It returns the
// other claims.
func (s *store) skipConfirmedReleases(claims []*driver.Claim) []*driver.Claim {
	isConfirmed := func(c *driver.Claim) bool {
		if c.Op != driver.Free {
			return false
		}
		r := c.Data.(*claimState).released.Load()
		if r == nil || !s.replicas.master(s.ServerOf(c.Name)).Confirms(r.sent, r.answered) {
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
