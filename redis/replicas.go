package redis

import (
	"context"
	"errors"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/stores/redisconn"
	"github.com/interlock-go/lock/redis/internal/replicas"
	"github.com/interlock-go/lock/redis/internal/transport"
)

// Unless Options.Replicas is NoReplicaChecks, a grant counts only after the checks of the replicas. So does a
// job record, and whatever gives a lock more time than a repeated renewal would restore: a ticket, a
// longer TTL, MinHold.

// send sends the requests of a call with the checks that its claims need. A request is for the claim with
// its index, or is the only one.
func (st *store) send(ctx context.Context, claims []*driver.Claim, requests []*redisconn.Request) verdict {
	var need transport.Checks
	for _, c := range claims {
		need.Writes = need.Writes || isChecked(c)
		need.Required = need.Required || c.Op != driver.Free
	}
	keyOf := func(i int) string { return claims[i].Data.(*claimState).keys.Lock }
	return verdict(st.conn.Send(ctx, requests, keyOf, claims[0].Op == driver.Renew, need))
}

// isChecked reports whether c gives a lock, or more time than a repeated renewal would restore, or
// repeats a release.
func isChecked(c *driver.Claim) bool {
	switch c.Op {
	case driver.Renew:
		return int64(c.TTL) > c.Data.(*claimState).confirmedTTL.Load()
	case driver.Free: // the replicas keep the lock for a shorter Keep anyway, and it might end between two attempts
		return c.Keep >= max(c.TTL/2, time.Second) || c.Data.(*claimState).released.Load() != nil
	default:
		return true
	}
}

// verdict is the result of a call's checks.
type verdict transport.Verdict

// of returns why the successful request of c does not count, or nil.
func (v verdict) of(c *driver.Claim) error {
	switch {
	case v.Required != nil && c.Op != driver.Free:
		return v.Required
	case v.Writes != nil && isChecked(c):
		return v.Writes
	}
	return nil
}

// repeatAfter returns when to repeat a request of c that has failed with err, if at all.
func (st *store) repeatAfter(c *driver.Claim, err error) (delay time.Duration, repeat bool) {
	if err == nil {
		return 0, false
	}
	engineRepeats := c.Op == driver.Free // and then knows why the lock may be gone already
	return st.conn.RepeatAfter(err, isChecked(c), !engineRepeats)
}

// IsMultiStep implements [contract.MultiStep], so that neither releases nor the grants of a Cluster's
// other masters queue behind grants that pause.
func (st *store) IsMultiStep(c *driver.Claim) bool {
	return st.conn.HasPaused() && isChecked(c) && errors.Is(st.DelayOf(c.Name), replicas.ErrPaused)
}

// DelayOf implements [contract.DelayReporter].
func (st *store) DelayOf(name string) error { return st.conn.Master(st.ServerOf(name)).Cause() }
