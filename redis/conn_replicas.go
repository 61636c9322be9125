package redis

import (
	"cmp"
	"context"
	"fmt"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/storekit/redisconn"
)

// replicas says how many replicas must have a lock before it counts, and how long to wait
// for them.
type replicas struct {
	of     int
	within time.Duration
}

// sendReplicated sends the requests of a call, and returns an error if too few replicas have what
// was granted. A request is for the claim with its index, or is the only one.
func (s *store) sendReplicated(ctx context.Context, claims []*driver.Claim, requests []*redisconn.Request) (replicaErr error) {
	op := claims[0].Op
	if s.masters == nil {
		return s.sendAndWait(ctx, s.client, op, requests)
	}
	byMaster := make(map[*goredis.Client][]*redisconn.Request) // one, unless hash slots have just moved
	for i, r := range requests {
		master, err := s.masters.MasterForKey(ctx, claims[i].Data.(*claimState).keys.Lock)
		if r.SetErr(err); err == nil {
			byMaster[master] = append(byMaster[master], r)
		}
	}
	for master, group := range byMaster {
		replicaErr = cmp.Or(s.sendAndWait(ctx, master, op, group), replicaErr)
		redisconn.Missed(ctx, s.masters, group[0].Err())
		for addr, redirected := range redisconn.Redirects(group) {
			s.masters.ReloadState(ctx)
			target := redisconn.NodeClient(master, addr)
			replicaErr = cmp.Or(s.sendAndWait(ctx, target, op, redirected), replicaErr)
			_ = target.Close()
		}
	}
	return replicaErr
}

// sendAndWait sends requests with a WAIT on the same connection, which counts for all of them.
func (s *store) sendAndWait(ctx context.Context, server goredis.UniversalClient, op driver.Op, requests []*redisconn.Request) error {
	wait := redisconn.Command("wait", s.replicas.of, s.replicas.within.Milliseconds())
	s.sendTo(ctx, server, op, append(requests, &wait))
	n, _ := wait.Val().(int64)
	switch {
	case wait.Err() != nil:
		return fmt.Errorf("waiting for replicas: %w", classifyError(wait.Err()))
	case n < int64(s.replicas.of):
		return fmt.Errorf("%w: %d of %d replicas confirmed within %v", driver.ErrUnavailable, n, s.replicas.of, s.replicas.within)
	}
	return nil
}
