package lease

import (
	"testing"
	"time"

	"github.com/interlock-go/lock/driver"
)

func TestRenew_LostLockIsGone(t *testing.T) {
	for name, lose := range map[string]func(*storage, driver.Claim){
		"expired":               func(*storage, driver.Claim) { time.Sleep(ttl) },
		"deleted":               func(s *storage, _ driver.Claim) { clear(s.records) },
		"taken":                 func(s *storage, _ driver.Claim) { clear(s.records); s.hold("rival", 0) },
		"released":              func(s *storage, c driver.Claim) { s.ask(&c, driver.Free, driver.Gone) },
		"released with MinHold": func(s *storage, c driver.Claim) { c.Keep = ttl; s.ask(&c, driver.Free, driver.Granted) },
	} {
		for mode, config := range map[string]Config{"swaps": {}, "patches": {Patches: true}, "recreates": {Recreates: true}} {
			runCase(t, name+", "+mode, config, func(t *testing.T, s *storage) {
				c := s.hold("holder", 0)
				lose(s, *c)
				time.Sleep(time.Second)
				c.TTL = time.Hour
				wantError(t, s.ask(c, driver.Renew, driver.Gone).Err, driver.ErrTaken)
			})
		}
	}
}

func TestRenew_WithNothingToWriteStillReads(t *testing.T) {
	withStorage(t, Config{}, func(t *testing.T, s *storage) {
		c := s.hold("holder", 0)
		token := c.Token
		c.TTL, s.sent = time.Second, nil
		if s.ask(c, driver.Renew, driver.Granted); len(s.sent) > 0 || c.Token != token {
			t.Errorf("%+v after %d writes, want token %d after none", c.Answer, len(s.sent), token)
		}
		clear(s.records)
		s.ask(c, driver.Renew, driver.Gone)
	})
}

func TestRenew_UnconfirmedTimeIsNeitherTrustedNorShortened(t *testing.T) {
	withStorage(t, Config{}, func(_ *testing.T, s *storage) {
		c := s.hold("holder", 0)
		s.failNext(s.loseReply, conflict, loseRequest)
		c.TTL = time.Hour
		s.ask(c, driver.Renew, driver.Unknown)
		c.TTL = time.Minute
		s.ask(c, driver.Renew, driver.Unknown)
		s.ask(c, driver.Renew, driver.Granted)
		s.wantHeldFor(time.Hour)
	})
}

func TestRenew_AfterARestoreWritesAgain(t *testing.T) {
	withStorage(t, Config{}, func(_ *testing.T, s *storage) {
		c, backup := s.hold("holder", 0), s.record()
		c.TTL = time.Hour
		s.ask(c, driver.Renew, driver.Granted)
		s.set(backup)
		s.ask(c, driver.Renew, driver.Granted)
		s.wantHeldFor(time.Hour)
	})
}

func TestRenew_InTheNextTickOfACoarseClockExtends(t *testing.T) {
	withStorage(t, Config{Resolution: time.Second}, func(_ *testing.T, s *storage) {
		c := s.hold("holder", 0)
		time.Sleep(1900 * time.Millisecond)
		s.ask(c, driver.Renew, driver.Granted)
		time.Sleep(ttl - time.Nanosecond)
		s.ask(claim("rival", 0), driver.Take, driver.Held)
	})
}
