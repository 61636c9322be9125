package pgsession

import (
	"context"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/clock"
	"github.com/interlock-go/lock/postgres/internal/pgerr"
)

const (
	// Slack allows for inexact timers at the server, in addition to the drift of its clock.
	Slack = 50 * time.Millisecond
	// maxTick is the longest interval at which keepAliveLoop checks a session; for short TTLs it
	// is a tenth of the TTL.
	maxTick = 300 * time.Millisecond
	// LossDetection is the time within which an owner that is Holding learns that the server has closed
	// its session, even if the server's message is lost. The session is pinged at every other tick, and
	// an unanswered ping is followed by a probe.
	LossDetection = 3 * maxTick
	// maxPingInterval keeps proxies with an idle timeout from dropping any other session.
	maxPingInterval = 5 * time.Second
	// maxReplyTicks is how many ticks a reply may take before its session counts as silent.
	maxReplyTicks = 5

	// idleTimeoutSetting is the setting that makes the server close an idle session.
	idleTimeoutSetting = "idle_session_timeout"
)

// SetTimeout sets after how long the server closes the idle session. Its parameters are
// [Session.TimeoutSetting] and the time. A caller that lowers it below the TTL must restore it before
// it relies on [Session.Confirmed].
var SetTimeout = Guarded("il_ping", "SELECT set_config($2, $3, false)")

// margin returns how long before its TTL expires a session is no longer trusted.
func margin(ttl time.Duration) time.Duration { return clock.Drift(ttl) + Slack }

// Ping confirms the session. It sends nothing if a statement that was sent after the call began has
// already done so.
func (s *Session) Ping(ctx context.Context) error {
	began := driver.Now()
	err := s.roundTrip(ctx, 0, func() func(*Reply) {
		s.Mu.Lock()
		due := began.Sub(s.confirmed) >= 0
		s.Mu.Unlock()
		if !due {
			return nil
		}
		s.Write(SetTimeout, s.TimeoutSetting(), s.TTL)
		return s.recordPing
	})
	if err != nil {
		return err
	}
	s.Mu.Lock()
	defer s.Mu.Unlock()
	if confirmed := s.confirmed.Sub(began) > 0; confirmed {
		return nil
	}
	return pgerr.Classify(s.pingErr)
}

func (s *Session) recordPing(r *Reply) {
	s.Mu.Lock()
	defer s.Mu.Unlock()
	s.pingErr = r.Err
}

// TimeoutSetting returns the setting to which a ping writes the TTL. If the server lacks
// idle_session_timeout, that is a placeholder without effect.
func (s *Session) TimeoutSetting() string {
	if s.IdleTimeout {
		return idleTimeoutSetting
	}
	return "interlock.none"
}

// tick returns how often keepAliveLoop checks the session.
func (s *Session) tick() time.Duration { return min(s.TTL/10, maxTick) }

// IsSilent reports whether a reply is overdue. Perhaps only this connection is dead. Ticks are counted
// instead of time, because an overloaded machine delays both the ticks and the reading of replies.
// Mu is held.
func (s *Session) IsSilent() bool {
	return len(s.pipeline) > 0 && s.pipeline[0].ticks > max(maxReplyTicks, s.slowTicks)
}

// checkSilent is IsSilent for a caller without Mu.
func (s *Session) checkSilent() bool {
	s.Mu.Lock()
	defer s.Mu.Unlock()
	return s.IsSilent()
}

// keepAliveLoop pings the session unless other statements confirm it. It ends the session when the
// last confirmation is older than the TTL less the margin, or when it is silent and not needed.
func (s *Session) keepAliveLoop() {
	tick := time.NewTicker(s.tick())
	defer tick.Stop()
	pinging := make(chan struct{}, 1)
	for {
		select {
		case <-s.done:
			return
		case <-tick.C:
		}
		s.Mu.Lock()
		use := s.owner.Use()
		if len(s.pipeline) > 0 {
			s.pipeline[0].ticks++
			if use.Holding {
				s.scheduleProbe()
			}
		}
		silent := s.IsSilent()
		if silent {
			s.changed.Notify() // at each tick, for Await
		}
		busy := len(s.pipeline) > 0 || len(s.sender) > 0
		age := driver.Now().Sub(s.confirmed)
		pingErr := s.pingErr
		s.Mu.Unlock()
		s.owner.OnTick(silent)
		if use.Holding {
			s.client.watchForPromotion(s, silent)
		}

		expired := age >= s.TTL-margin(s.TTL)
		mayBeWaiting := busy && !use.Holding // a statement of Exec may block for longer than the TTL
		switch {
		case s.StopIfSilent():
			return
		case expired && !mayBeWaiting:
			s.Stop(expiredError(pingErr))
			return
		case use.Abandoned || age < s.pingAfter(use.Holding):
			continue
		}
		select {
		case pinging <- struct{}{}:
			s.client.bg.Go(func() {
				defer func() { <-pinging }()
				_ = s.Ping(s.client.life)
			})
		default:
		}
	}
}

// StopIfSilent ends a silent session with [pgerr.ErrTimeout], unless its owner is Holding or Finishing.
// It reports whether it did.
func (s *Session) StopIfSilent() bool {
	s.Mu.Lock()
	use := s.owner.Use()
	useless := s.IsSilent() && !use.Holding && !use.Finishing
	s.Mu.Unlock()
	if useless {
		s.Stop(pgerr.ErrTimeout)
	}
	return useless
}

// pingAfter returns how long after the session's last confirmation a ping is due.
func (s *Session) pingAfter(holding bool) time.Duration {
	if holding {
		return s.tick() * 21 / 20 // just over one tick, so at every other tick
	}
	return min(s.TTL/3, maxPingInterval)
}

// scheduleProbe calls probeIfUnanswered when the first exchange becomes overdue. The next tick could
// be almost maxTick later, and keepAliveLoop must not block in a write. Mu is held.
func (s *Session) scheduleProbe() {
	first := s.answered + 1
	time.AfterFunc(maxTick-driver.Now().Sub(s.pipeline[0].sent), func() { s.probeIfUnanswered(first) })
}
