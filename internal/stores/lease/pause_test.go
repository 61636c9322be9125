package lease

import (
	"testing"
	"time"

	"github.com/interlock-go/lock/driver"
)

func TestTake_ConflictsAfterAStall_PausesAreShort(t *testing.T) {
	withStorage(t, Config{}, func(t *testing.T, s *storage) {
		s.set(Record{})
		store := s.store()
		store.reads.Observe(5 * time.Second)
		s.replyDelay = time.Millisecond
		s.failNext(conflict, conflict)
		c, start := claim("a", 0), time.Now()
		c.Op, c.Sent = driver.Take, driver.Now()
		store.Do(bounded(t), []*driver.Claim{c})
		if took := time.Since(start); c.State != driver.Granted || took > 20*time.Millisecond {
			t.Errorf("state %d (%v) after %v, want the lock after a few round trips", c.State, c.Err, took)
		}
	})
}
