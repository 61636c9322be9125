package redlock

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/interlock-go/lock/driver"
)

// watchInterval is how long a restart, a flush or a clock jump goes unseen by an idle Locker.
const watchInterval = 5 * time.Second

// watch looks at the servers while no request for a lock does. A quarantine counts from the moment
// when a Locker finds its cause, so without this it would begin just when a lock is wanted.
//
// A server's uptime cannot take the place of that moment. It counts by the wall clock, so a
// machine whose clock is set forward after its start seems to have run for long. Nor does it show
// a flush or a promotion.
func (s *store) watch() {
	for {
		began := driver.Now()
		select {
		case <-time.After(watchInterval):
		case <-s.life.Done():
			return
		}
		for _, n := range s.nodes {
			if _, last, _ := n.quarantine.seen(); last.got.IsZero() || last.got.Sub(began) < watchInterval/2 {
				s.lookAtAll()
				break
			}
		}
	}
}

// lookAtAll reads the mark and the clock of each server.
func (s *store) lookAtAll() {
	ctx, cancel := context.WithTimeout(s.life, watchInterval)
	defer cancel()
	samples := make([]sample, len(s.nodes))
	var looking sync.WaitGroup
	for i, n := range s.nodes {
		looking.Go(func() {
			if n.look(ctx) == nil { // the next request for a lock reports an error
				_, samples[i], _ = n.quarantine.seen()
			}
		})
	}
	looking.Wait()
	clocks := s.clocks.compare(driver.Now(), samples)
	s.clocks.settle(&clocks)
}

// look reads the server's mark and clock, and gives it a new mark if it needs one.
func (n *node) look(ctx context.Context) error {
	sent, both := driver.Now(), n.client.Pipeline()
	mark, clock := both.Get(ctx, n.mark), both.Time(ctx)
	if _, err := both.Exec(ctx); err != nil && !errors.Is(err, goredis.Nil) || clock.Err() != nil {
		return cmp.Or(clock.Err(), err)
	}
	if mark.Val() == "" || !n.quarantine.has(mark.Val()) {
		return n.handshake(ctx, n.client, false)
	}
	n.quarantine.observeClock(sample{sent, driver.Now(), time.Duration(clock.Val().UnixMicro()) * time.Microsecond})
	return nil
}
