package connpool

import (
	"cmp"
	"context"
	"time"

	"github.com/interlock-go/lock/internal/base/backoff"
	"github.com/interlock-go/lock/internal/base/rtt"
)

const (
	// retryAfter is how long an attempt to connect may hang before another begins, and silentAfter how
	// long a request may be unanswered before its connection is suspected. They add up to the time
	// that callers lose after an outage.
	retryAfter  = time.Second
	silentAfter = 500 * time.Millisecond
	// urgentAttempts is how many attempts fit into the deadline of an urgent caller.
	urgentAttempts = 8

	// distantRTT is the shortest round trip for which more than Config.Few connections pay off.
	distantRTT = time.Millisecond
	// One attempt may be under way for each attemptSpacing of the round trip.
	attemptSpacing = 2 * time.Millisecond
	// connectTrips is about how many round trips an attempt takes.
	connectTrips = 4

	// queueDelay is how much longer than usual a server may take before it counts as slow. If a login
	// was slow by the time d, the next one that can wait comes after up to restFactor*d, or maxRest.
	queueDelay = 50 * time.Millisecond
	restFactor = 60
	maxRest    = 40 * time.Second
	// A costly login for waiters begins after watchFor, which shows whether the server is slow. If it
	// is, the Pools of many processes spread their first such login over spreadOver.
	watchFor   = 200 * time.Millisecond
	spreadOver = 10 * time.Second

	// A server that has just taken the time d for an answer gets slowFactor*d for the next ones. At
	// most maxSlowness counts, and it fades by 1 s in slownessFade seconds.
	slowFactor   = 3
	maxSlowness  = 1500 * time.Millisecond
	slownessFade = 4
)

// pace knows how quickly the server answers. It tells a slow server, which a new connection makes
// slower, from a silent one, which only a new connection can reach. Pool.mu guards it.
type pace struct {
	answers   rtt.Estimator
	fastest   time.Duration // of all answers
	slowest   time.Duration // see slowness
	slowestAt time.Time

	lastConnect, quickestConnect time.Duration // zero before the first connection
	connectedAt                  time.Time
	shortSince, shortAt          time.Time // the first and the last moment of a time in which callers had to wait
	jitter                       float64   // from 0 to 1, so that the Pools of many processes do not connect together
}

// answered notes a request that took the time d.
func (p *pace) answered(d time.Duration, now time.Time) {
	p.answers.Observe(d)
	p.fastest = min(d, cmp.Or(p.fastest, d))
	p.noteSlowness(d, now)
}

// connected notes an attempt that succeeded after the time d.
func (p *pace) connected(d time.Duration, now time.Time) {
	p.lastConnect = max(d, 1)
	p.quickestConnect = min(p.lastConnect, cmp.Or(p.quickestConnect, p.lastConnect))
	p.connectedAt = now
	p.jitter = backoff.Jitter(time.Second).Seconds()
	p.noteSlowness(d/connectTrips, now)
}

func (p *pace) noteSlowness(d time.Duration, now time.Time) {
	if d > p.slowness(now) {
		p.slowest = min(d, maxSlowness)
		p.slowestAt = now
	}
}

// slowness returns the longest recent time for an answer.
func (p *pace) slowness(now time.Time) time.Duration {
	return max(p.slowest-now.Sub(p.slowestAt)/slownessFade, 0)
}

// isSilent reports whether a request has been unanswered for too long. haste is that of its caller.
func (p *pace) isSilent(unanswered, haste time.Duration, now time.Time) bool {
	return unanswered > 0 && unanswered >= max(min(haste, silentAfter), slowFactor*p.slowness(now))
}

// hangs reports whether an attempt has taken too long. That is unknown until one has succeeded.
func (p *pace) hangs(began time.Time, haste time.Duration, now time.Time) bool {
	return p.quickestConnect > 0 && now.Sub(began) >= max(haste, 2*p.quickestConnect, slowFactor*p.slowness(now))
}

// isSlow reports whether requests have lately waited for the server.
func (p *pace) isSlow(now time.Time) bool { return p.isLate(p.slowness(now)) }

// isLate reports whether an answer after the time d has waited for the server.
func (p *pace) isLate(d time.Duration) bool { return d > 2*p.fastest+queueDelay }

// rests reports whether the last login was so slow that another should wait.
func (p *pace) rests(now time.Time) bool {
	delay := p.lastConnect - 2*connectTrips*p.fastest - queueDelay
	rest := time.Duration((1 + p.jitter) / 2 * float64(min(restFactor*delay, maxRest)))
	return now.Sub(p.connectedAt) < rest
}

// noteWaiters notes that callers wait for a connection.
func (p *pace) noteWaiters(now time.Time) {
	if now.Sub(p.shortAt) > retryAfter {
		p.shortSince = now
	}
	p.shortAt = now
}

// hesitates reports whether the first costly login for the present waiters should wait.
func (p *pace) hesitates(now time.Time) bool {
	if p.connectedAt.After(p.shortSince.Add(watchFor)) {
		return false
	}
	wait := watchFor
	if p.isSlow(now) {
		wait += time.Duration(p.jitter * float64(spreadOver))
	}
	return now.Sub(p.shortSince) < wait
}

// isDistant reports whether all recent requests took long.
func (p *pace) isDistant() bool { return p.answers.Min() >= distantRTT }

// concurrentAttempts returns how many attempts may be under way, apart from those that hang. They
// overlap only while they mostly wait for the network, and a login has just shown that.
func (p *pace) concurrentAttempts(now time.Time) int {
	provedPrompt := now.Sub(p.connectedAt) < retryAfter && !p.rests(now) && !p.isSlow(now)
	if !provedPrompt {
		return 1
	}
	beforeSilence := silentAfter / p.lastConnect // even if the server handles one after another
	return max(int(min(p.answers.Min()/attemptSpacing, beforeSilence)), 1)
}

// hasteOf returns how long a caller waits for an attempt before another begins.
func hasteOf(ctx context.Context, urgent bool) time.Duration {
	if !urgent {
		return retryAfter
	}
	deadline, ok := ctx.Deadline()
	if !ok {
		return retryAfter
	}
	return min(max(time.Until(deadline)/urgentAttempts, checkEvery), retryAfter)
}
