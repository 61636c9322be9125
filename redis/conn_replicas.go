package redis

import (
	"context"
	"fmt"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/storekit/redisconn"
)

// replicas says how many replicas must confirm a grant or a renewal, and within what timeout.
type replicas struct {
	of     int
	within time.Duration
}

// sendTo sends requests. If replicated is set, it adds a WAIT to the same pipeline, because WAIT
// covers only the writes of its own connection. It then returns an error unless enough replicas
// confirmed the writes. The error of each request is stored in that request.
func (s *store) sendTo(ctx context.Context, to target, op driver.Op, replicated bool, requests []*redisconn.Request) error {
	if !replicated {
		to.send(ctx, op, requests)
		return nil
	}
	wait := redisconn.Command("wait", s.replicas.of, s.replicas.within.Milliseconds())
	to.send(ctx, op, append(requests, &wait))
	confirmed, _ := wait.Val().(int64)
	switch {
	case wait.Err() != nil:
		return fmt.Errorf("waiting for replicas: %w", classifyError(wait.Err()))
	case confirmed < int64(s.replicas.of):
		return fmt.Errorf("%w: %d of %d replicas confirmed within %v",
			driver.ErrUnavailable, confirmed, s.replicas.of, s.replicas.within)
	}
	return nil
}
