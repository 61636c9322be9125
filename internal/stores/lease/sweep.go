package lease

import (
	"context"
	"sync"
	"time"

	"github.com/interlock-go/lock/driver"
)

// sweepInterval is the time between two sweeps of one Store, and the longest that one lasts.
const sweepInterval = time.Minute

// sweepSchedule removes unused records in the background. A sweep follows the creation of
// a record, since nothing else makes the storage grow.
type sweepSchedule struct {
	sweeper Sweeper // may be nil

	mu     sync.Mutex
	next   driver.Instant
	cancel context.CancelFunc // of the latest sweep
}

func (s *sweepSchedule) start() {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := driver.Now()
	if s.sweeper == nil || !s.next.Reached(now) {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), sweepInterval)
	s.next, s.cancel = now.Add(sweepInterval), cancel
	go func() {
		defer cancel()
		for {
			if more, err := s.sweeper.Sweep(ctx); err != nil || !more { // the next sweep removes what is left
				return
			}
		}
	}()
}

func (s *sweepSchedule) stop() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.next = driver.Never
	if s.cancel != nil {
		s.cancel()
	}
}
