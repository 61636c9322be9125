package postgres

import (
	"context"
	"time"

	"github.com/interlock-go/lock/driver"
)

// keepForMinHold answers releases whose MinHold is not over. An advisory lock has no timeout
// of its own, so the session is renewed, and the engine releases again later.
func (s *session) keepForMinHold(ctx context.Context, kept []*driver.Claim) {
	s.renew(ctx, kept)
	if s.Err() != nil {
		s.failClaims(ctx, kept) // after Gone, Free is not called again
	}
	for _, c := range kept {
		c.Left = max(s.TTL-s.age(), time.Millisecond)
	}
}
