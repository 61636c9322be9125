package memstore

import (
	"context"
	"time"

	"github.com/interlock-go/lock/driver"
)

// Wait implements [driver.Waiter].
func (s *Store) Wait(ctx context.Context, c *driver.Claim) {
	for {
		s.mu.Lock()
		queue := s.queue(c.Name)
		p := find(queue, c.ID)
		if p == nil || p.token > 0 {
			s.mu.Unlock()
			return
		}
		first := queue[0].until // when the first holder's time is over
		for _, holder := range queue[1:holders(queue)] {
			if first.Sub(holder.until) > 0 {
				first = holder.until
			}
		}
		timer := time.NewTimer(first.Left(driver.Now()))
		s.mu.Unlock()
		select {
		case <-p.woken:
		case <-timer.C:
		case <-ctx.Done():
			timer.Stop()
			return
		}
		timer.Stop()
	}
}

func (p *claimState) wake() {
	select {
	case p.woken <- struct{}{}:
	default:
	}
}
