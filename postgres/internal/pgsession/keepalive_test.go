package pgsession

import (
	"errors"
	"net"
	"testing"
	"time"

	"github.com/interlock-go/lock/internal/base/clock"
	"github.com/interlock-go/lock/internal/testrig/virtualtime"
)

func TestKeepAlive_PingIsUnanswered_ClosesOnceTrustHasEnded(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		s := offlineSession(t)
		s.TTL = 3060 * time.Millisecond // a tick falls within the slack
		s.owner = &owner{use: Use{Holding: true}}
		defer s.Stop(ErrClosed)
		go s.keepAliveLoop()
		trust := s.TTL - clock.Drift(s.TTL) - Slack
		time.Sleep(trust)
		if err := s.Err(); err != nil {
			t.Fatalf("the session ended while the engine trusted it: %v", err)
		}
		time.Sleep(s.tick())
		if err := s.Err(); !errors.Is(err, errExpired) {
			t.Errorf("a tick after the end of trust: got %v, want %v", err, errExpired)
		}
	})
}

// An owner has only LossDetection to learn that its connection was dropped.
func TestProbe_AnswerIsLost_OneFollowsAfterMaxTick(t *testing.T) {
	for _, ttl := range []time.Duration{time.Second, time.Minute} {
		for _, offset := range []time.Duration{time.Millisecond, maxTick / 2, maxTick - time.Millisecond} {
			virtualtime.Test(t, func(t *testing.T) {
				client, server := net.Pipe()
				s := offlineSession(t)
				s.TTL = ttl
				s.owner = &owner{use: Use{Holding: true, Abandoned: true}} // so it sends no pings
				s.conn = client
				s.writer = client
				defer s.Stop(ErrClosed)
				go s.keepAliveLoop()
				time.Sleep(offset)
				began := time.Now()
				go s.send(0, 0, nil)
				must(t, server.SetReadDeadline(began.Add(LossDetection)))
				var writes []time.Duration
				for {
					if _, err := server.Read(make([]byte, 64)); err != nil {
						break
					}
					writes = append(writes, time.Since(began))
				}
				if len(writes) != 2 || writes[1] != maxTick {
					t.Errorf("TTL %v, sent at %v: writes after %v, want one probe after %v", ttl, offset, writes, maxTick)
				}
			})
		}
	}
}
