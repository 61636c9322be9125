package voters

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

// Watch looks at the servers until life ends, while no request for a lock does. A quarantine counts from the moment
// when a Locker finds its cause, so without this it would begin just when a lock is wanted.
//
// A server's uptime cannot take the place of that moment. It counts by the wall clock, so a
// machine whose clock is set forward after its start seems to have run for long. Nor does it show
// a flush or a promotion.
func (g *Group) Watch(life context.Context) {
	for {
		began := driver.Now()
		select {
		case <-time.After(watchInterval):
		case <-life.Done():
			return
		}
		for _, s := range g.Servers {
			if _, last, _ := s.Quarantine.Seen(); last.Got.IsZero() || last.Got.Sub(began) < watchInterval/2 {
				g.lookAtAll(life)
				break
			}
		}
	}
}

// lookAtAll reads the mark and the clock of each server.
func (g *Group) lookAtAll(life context.Context) {
	ctx, cancel := context.WithTimeout(life, watchInterval)
	defer cancel()
	samples := make([]Sample, len(g.Servers))
	var looking sync.WaitGroup
	for i, s := range g.Servers {
		looking.Go(func() {
			if s.look(ctx) == nil { // the next request for a lock reports an error
				_, samples[i], _ = s.Quarantine.Seen()
			}
		})
	}
	looking.Wait()
	clocks := g.Clocks.Compare(driver.Now(), samples)
	g.Clocks.Settle(&clocks)
}

// look reads the server's mark and clock, and gives it a new mark if it needs one.
func (s *Server) look(ctx context.Context) error {
	sent := driver.Now()
	both := s.Client.Pipeline()
	mark := both.Get(ctx, s.config.MarkKey)
	clock := both.Time(ctx)
	if _, err := both.Exec(ctx); err != nil && !errors.Is(err, goredis.Nil) || clock.Err() != nil {
		return cmp.Or(clock.Err(), err)
	}
	if mark.Val() == "" || !s.Quarantine.Has(mark.Val()) {
		return s.Recheck(ctx)
	}
	s.Quarantine.ObserveClock(Sample{sent, driver.Now(), time.Duration(clock.Val().UnixMicro()) * time.Microsecond})
	return nil
}
