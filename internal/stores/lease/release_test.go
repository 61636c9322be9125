package lease

import (
	"testing"
	"time"

	"github.com/interlock-go/lock/driver"
)

func TestFree_RemovesOnlyItsOwnEntry(t *testing.T) {
	inBothModes(t, func(t *testing.T, s *storage) {
		claims := []*driver.Claim{s.hold("a", 2), s.hold("b", 2), s.hold("c", 2), s.queue("d", 2), s.queue("e", 2), s.queue("f", 2)}
		for _, want := range []error{nil, driver.ErrTaken} {
			wantError(t, s.ask(claims[1], driver.Free, driver.Gone).Err, want)
			wantError(t, s.ask(claims[4], driver.Free, driver.Gone).Err, want)
			s.wantEntries("a c", "d f")
		}
	})
}

func TestFree_AfterExpiryReportsTheLoss(t *testing.T) {
	inBothModes(t, func(t *testing.T, s *storage) {
		c := s.hold("holder", 0)
		time.Sleep(time.Second)
		s.failNext(loseRequest)
		s.ask(c, driver.Renew, driver.Unknown)
		renewal := s.lastSent()
		time.Sleep(ttl)
		wantError(t, s.ask(c, driver.Free, driver.Gone).Err, driver.ErrTaken)
		s.apply(renewal)
		s.wantEntries("", "")
	})
}

func TestFree_WithMinHoldKeepsOthersOut(t *testing.T) {
	for name, c := range map[string]struct{ resolution, keep, want time.Duration }{
		"below the TTL":         {0, time.Second, time.Second},
		"above the TTL":         {0, time.Hour, time.Hour},
		"part of a millisecond": {0, time.Microsecond, time.Millisecond},
		"coarse clock":          {time.Second, time.Second, 2 * time.Second},
	} {
		runCase(t, name, Config{Resolution: c.resolution}, func(_ *testing.T, s *storage) {
			holder := s.hold("holder", 0)
			holder.Keep = c.keep
			s.ask(holder, driver.Free, driver.Granted)
			s.wantHeldFor(c.want)
		})
	}
}

func TestFree_AfterAnUnconfirmedOneWritesAgain(t *testing.T) {
	withStorage(t, Config{}, func(_ *testing.T, s *storage) {
		c := s.hold("holder", 0)
		s.failNext(s.loseReply, conflict, loseRequest)
		s.ask(c, driver.Free, driver.Unknown)
		s.ask(c, driver.Free, driver.Unknown)
		s.ask(c, driver.Free, driver.Gone)
	})
}

func TestFree_InDoubtReportsOnlyARealLoss(t *testing.T) {
	for after, want := range map[time.Duration]error{0: nil, ttl: driver.ErrTaken} {
		withStorage(t, Config{}, func(t *testing.T, s *storage) {
			holder := s.hold("holder", 0)
			time.Sleep(after)
			s.failNext(func(c Change) (Receipt, error) { s.apply(c); return Receipt{InDoubt: true}, nil })
			wantError(t, s.ask(holder, driver.Free, driver.Gone).Err, want)
		})
	}
}
