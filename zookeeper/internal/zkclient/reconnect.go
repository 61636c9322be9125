package zkclient

import (
	"errors"
	"os"
	"slices"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/backoff"
)

// minReconnectDelay is the shortest time between two connections to a server.
const minReconnectDelay = 50 * time.Millisecond

// replyTimeout returns the time limit for a server's answer, after a number of rounds in
// which no server answered in time. It is short enough to try another server before the
// session expires.
func (s *Session) replyTimeout(rounds int) time.Duration {
	usual := min(3*s.client.rtt.Peak(), s.requested/3)
	return min(max(s.minReplyTimeout, usual)<<min(rounds, 5), RequestTimeout)
}

// reconnectLoop keeps the session connected until it ends.
func (s *Session) reconnectLoop() {
	defer s.client.ensemble.sessions.Delete(s)
	defer s.finish(errClosed)
	server, _ := s.client.preferred.Load().(Endpoint)
	var round []attempt             // the failures of this round
	var next *serverConn            // the replacement of the last connection
	sure := true                    // no server of this round is likely to answer the next one
	var refusedSince driver.Instant // the first failed login since a connection worked
	timedOut := false               // the last attempt got no answer
	delay := backoff.Exponential{Min: 2 * minReconnectDelay, Max: time.Second}
	for failures := 0; s.ctx.Err() == nil; {
		if next == nil {
			s.client.refreshEndpoints(s.ctx)
		}
		servers := s.client.Endpoints()
		if !slices.Contains(servers, server) {
			server = servers[0]
		}
		n := len(servers)
		timeout := s.replyTimeout(failures / n)
		var err error
		if next == nil {
			next, err = s.connect(server, timeout, timedOut)
			timedOut = errors.Is(err, os.ErrDeadlineExceeded) && !errors.Is(err, errExpiredAtOnce)
		}
		if s.ctx.Err() != nil { // which ends the connection too
			return
		}
		if err == nil {
			sc := next
			began := time.Now()
			next = s.serve(sc, timeout)
			if s.closed.Load() {
				return
			}
			server = sc.server
			servers = s.client.Endpoints()
			useful := sc.useful() || time.Since(began) > RequestTimeout
			if useful {
				failures = 0
				round = nil
				sure = true
				refusedSince = driver.Instant{}
				delay.Reset()
			}
			if next != nil {
				failures++
				continue
			}
			if useful {
				if time.Since(began) < minReconnectDelay { // otherwise it would connect thousands of times a second
					select {
					case <-time.After(minReconnectDelay):
					case <-s.ctx.Done():
					}
				}
				server = server.nextIn(servers)
				continue
			}
			err = sc.cause()
		}
		// A server renews a session before it checks the login, but then lets it neither delete its
		// nodes nor end. So endless attempts would block its locks for ever.
		switch now := driver.Now(); {
		case s.id == 0 || !isLoginError(err):
		case refusedSince.IsZero():
			refusedSince = now
		case now.Sub(refusedSince) > s.timeout:
			s.GiveUp(err)
			return
		}
		foreign, _ := errors.AsType[foreignError](err)
		round = append(round, attempt{server: server, origin: foreign.origin, err: err})
		if s.client.followReplacement(round) {
			sure = true
			round = nil
			continue
		}
		server = server.nextIn(servers)
		roundErr := s.client.roundError(round, len(round) >= n)
		s.set(func() { s.lastErr = roundErr })
		sure = sure && !isTransient(err, failures/n)
		failures++
		if len(round) >= n {
			s.backOff(delay.Next(), sure)
			sure = true
			round = nil
		}
	}
}

// connect makes the session's next connection.
func (s *Session) connect(server Endpoint, timeout time.Duration, afterTimeout bool) (*serverConn, error) {
	dial := s.client.dial
	if afterTimeout {
		dial = s.client.redial
	}
	conn, err := dial(s.ctx, server, timeout)
	if err != nil {
		return nil, err
	}
	return s.handshake(conn, server, max(timeout, s.replyTimeout(0)))
}

// backOff pauses after a round in which no server answered. The pause
// ends early if somebody needs a connection. If sure, waiting callers get an error.
func (s *Session) backOff(delay time.Duration, sure bool) {
	s.set(func() {
		if sure {
			s.failed = s.round
		}
		s.backingOff = true
		s.round++
	})
	defer s.set(func() { s.backingOff = false })
	pause := time.NewTimer(minReconnectDelay + backoff.Jitter(minReconnectDelay))
	defer pause.Stop()
	select {
	case <-pause.C:
	case <-s.ctx.Done():
		return
	}
	pause.Reset(delay)
	select {
	case <-pause.C:
	case <-s.wanted:
	case <-s.ctx.Done():
	}
}
