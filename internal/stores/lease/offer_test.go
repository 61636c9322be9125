package lease

import (
	"testing"
	"time"

	"github.com/interlock-go/lock/driver"
)

func TestOffer_DeadWaiterLosesOnlyItsOwnTurn(t *testing.T) {
	withStorage(t, Config{}, func(t *testing.T, s *storage) {
		holder := s.hold("holder", 0)
		s.queue("dead", 0)
		next := s.queue("next", 0)
		s.queue("last", 0)
		s.ask(holder, driver.Free, driver.Gone)
		time.Sleep(time.Second - time.Millisecond)
		s.sent = nil
		if s.ask(claim("try", 0), driver.Take, driver.Held); len(s.sent) > 0 {
			t.Error("the offer was written again")
		}
		s.wantEntries("", "dead next last")
		time.Sleep(time.Millisecond)
		s.ask(next, driver.Take, driver.Granted)
		s.wantEntries("next", "last")
	})
}

func TestOffer_ReleaseWithoutAReadMakesIt(t *testing.T) {
	withStorage(t, Config{Patches: true}, func(_ *testing.T, s *storage) {
		holder := s.hold("holder", 0)
		s.queue("dead", 0)
		s.ask(holder, driver.Renew, driver.Granted) // it learns of the waiter
		s.ask(holder, driver.Free, driver.Gone)
		s.wantHeldFor(time.Second)
	})
}
