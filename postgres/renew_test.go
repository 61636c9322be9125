package postgres

import (
	"errors"
	"testing"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/clock"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
)

func TestRenew_SuccessorOnTheSameSession_IsRefused(t *testing.T) {
	t.Parallel()
	st := storeOn(t, databaseFor(t).URL(), Options{})
	first := expect.Take(t, st, "n")
	expect.Free(t, first)
	expect.Take(t, st, "n")
	if err := first.Renew(expect.Context(t)); !errors.Is(err, driver.ErrTaken) {
		t.Errorf("got %v, want ErrTaken", err)
	}
}

func TestKeepAlive_PingIsUnanswered_ClosesOnceTrustHasEnded(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		s := offlineSession(t)
		s.ttl = 3060 * time.Millisecond // a tick falls within the slack
		s.holders = 1
		defer s.stop(errClosed)
		go s.keepAliveLoop()
		trust := s.ttl - clock.Drift(s.ttl) - s.st.Traits().Slack
		time.Sleep(trust)
		if err := s.err(); err != nil {
			t.Fatalf("the session ended while the engine trusted it: %v", err)
		}
		time.Sleep(s.tick())
		if err := s.err(); !errors.Is(err, errExpired) {
			t.Errorf("a tick after the end of trust: got %v, want %v", err, errExpired)
		}
	})
}
