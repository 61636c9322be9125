package lease

import (
	"testing"
	"time"

	"github.com/interlock-go/lock/driver"
)

func TestResume_NeedsAWriteAndKeepsTheExpiry(t *testing.T) {
	withStorage(t, Config{}, func(t *testing.T, s *storage) {
		c := s.hold("holder", 0)
		c.TTL = time.Hour
		s.store().Detach(bounded(t), c)
		c.TTL = time.Second
		s.failNext(loseRequest)
		for _, want := range []error{driver.ErrUnavailable, nil} {
			s.store().Resume(bounded(t), c)
			wantError(t, c.Err, want)
		}
		s.wantHeldFor(time.Hour)
		time.Sleep(ttl) // the lock is free again
		s.store().Resume(bounded(t), c)
		wantError(t, c.Err, driver.ErrTaken)
	})
}

func TestDetach_CountsFromItsOwnCall(t *testing.T) {
	withStorage(t, Config{}, func(t *testing.T, s *storage) {
		c := s.hold("holder", 0)
		time.Sleep(ttl - time.Second)
		c.TTL = ttl / 2
		s.store().Detach(bounded(t), c)
		s.wantHeldFor(ttl / 2)
	})
}

func TestNamespace_HasLocationAndPrefix(t *testing.T) {
	if got := New(nil, Config{Location: "table", Prefix: "shop"}).Namespace(); got != "table/shop/" {
		t.Errorf("got %q", got)
	}
}
