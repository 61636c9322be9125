package redis

import (
	"context"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/await"
	"github.com/interlock-go/lock/internal/stores/redisconn"
)

var _ driver.Detacher = (*store)(nil)

// Detach implements [driver.Detacher]. It is a renewal, since a lock depends on nothing but its key.
func (st *store) Detach(ctx context.Context, c *driver.Claim) {
	c.Data.(*claimState).confirmedTTL.Store(0) // no renewal follows, so this one is checked like a grant

	renewal := *c // a user's client may ignore ctx, and answer after the return
	answer, err := await.Call(ctx, func() (driver.Answer, error) {
		renewal.Op = driver.Renew
		renewal.Sent = driver.Now()
		renewal.Answer = driver.Answer{}
		st.Do(ctx, []*driver.Claim{&renewal})
		return renewal.Answer, nil
	}, nil)
	if c.Answer = answer; err != nil {
		c.Err = classifyError(err)
	}
}

// Resume implements [driver.Detacher].
func (st *store) Resume(ctx context.Context, c *driver.Claim) {
	if err := st.keyspace.CheckName(c.Name); err != nil {
		c.State = driver.Gone
		c.Err = err
		return
	}
	c.Data = &claimState{keys: st.keyspace.Keys(c.Name)}
	st.Detach(ctx, c)
}

// Namespace implements [driver.Detacher].
func (st *store) Namespace() string {
	db := 0
	if client, ok := redisconn.Unwrap(st.conn.Redis).(*goredis.Client); ok {
		db = client.Options().DB
	}
	return st.keyspace.Namespace(db)
}
