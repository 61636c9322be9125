package redis

import (
	"context"
	"fmt"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/storekit/redisconn"
)

// replicas says how many replicas must have a lock before it counts, and how long to wait
// for them.
type replicas struct {
	of     int
	within time.Duration
}

// sendTo sends requests. If replicated is set, a WAIT on the same connection counts for all of them,
// and the error says that too few replicas have what was granted.
func (s *store) sendTo(ctx context.Context, to target, op driver.Op, replicated bool, requests []*redisconn.Request) error {
	if !replicated {
		to.send(ctx, op, requests)
		return nil
	}
	wait := redisconn.Command("wait", s.replicas.of, s.replicas.within.Milliseconds())
	to.send(ctx, op, append(requests, &wait))
	n, _ := wait.Val().(int64)
	switch {
	case wait.Err() != nil:
		return fmt.Errorf("waiting for replicas: %w", classifyError(wait.Err()))
	case n < int64(s.replicas.of):
		return fmt.Errorf("%w: %d of %d replicas confirmed within %v", driver.ErrUnavailable, n, s.replicas.of, s.replicas.within)
	}
	return nil
}
