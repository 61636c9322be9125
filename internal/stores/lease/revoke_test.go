package lease

import (
	"errors"
	"testing"
	"time"

	"github.com/interlock-go/lock/driver"
)

func TestRevoke_StopsRenewalAndKeepsOthersOut(t *testing.T) {
	inBothModes(t, func(t *testing.T, s *storage) {
		c := s.hold("holder", 0)
		wantError(t, s.revoke("former"), driver.ErrTaken)
		s.ask(c, driver.Renew, driver.Granted)
		s.failNext(s.loseReply, loseRequest)
		for _, want := range []error{driver.ErrUnavailable, driver.ErrUnavailable, nil} {
			wantError(t, s.revoke(c.ID), want)
		}
		wantError(t, s.ask(c, driver.Renew, driver.Gone).Err, driver.ErrRevoked)
		s.wantHeldFor(ttl)
	})
}

func TestRevoke_EndsMinHold(t *testing.T) {
	inBothModes(t, func(t *testing.T, s *storage) {
		working, finished := s.hold("working", 1), s.hold("finished", 1)
		working.Keep, finished.Keep = time.Hour, time.Hour
		s.ask(finished, driver.Free, driver.Granted)
		must(t, errors.Join(s.revoke(working.ID), s.revoke(finished.ID)))
		s.ask(working, driver.Free, driver.Gone)
		s.wantEntries("", "")
	})
}
