package connpool

import (
	"slices"
	"time"
)

const (
	// slowAttempt is the time after which an attempt to connect may be hanging.
	slowAttempt = time.Second
	// throttleFor is how long attempts are throttled after a slow one has failed.
	throttleFor = time.Minute
)

// The methods in this file need p.mu.

// isPaused reports whether it is too soon after a failure to connect again.
func (p *Pool[C]) isPaused() bool {
	if p.last.Err == nil || time.Since(p.last.Ended) >= p.config.Pause {
		return false
	}
	return len(p.open) > 0 || !p.last.isSlow() && p.config.MaxFailures > 0 && p.failures >= p.config.MaxFailures
}

func (o Outcome) isSlow() bool { return o.Ended.Sub(o.Began) >= slowAttempt }

// throttle returns how long the next attempt must wait for those under way. A server that lacks CPU
// time lets concurrent TLS handshakes or logins all time out, and answers no request meanwhile.
func (p *Pool[C]) throttle() time.Duration {
	if len(p.attempts) == 0 || time.Since(p.timedOut) >= throttleFor {
		return 0
	}
	return slowAttempt - time.Since(p.attempts[len(p.attempts)-1].began)
}

// connectForWaiters begins an attempt for each waiter, since an earlier caller's may hang.
func (p *Pool[C]) connectForWaiters() {
	for _, w := range p.waiters {
		if w.connecting {
			continue
		}
		if wait := p.throttle(); wait > 0 && !w.urgent {
			p.throttled.Reset(wait)
			return
		}
		if !p.makeRoom() {
			return
		}
		p.connect(w)
	}
}

// needsReplacement reports whether a new connection would supersede another.
func (p *Pool[C]) needsReplacement() bool {
	for _, m := range p.open {
		if (m.outdated != 0 || m.abandoned != 0) && !p.isSuperseded(m) {
			return true
		}
	}
	return slices.ContainsFunc(p.attempts, func(m *member[C]) bool { return m.outdated != 0 })
}

// makeRoom reports whether another connection may be made. A full Pool that needs a replacement
// gives up one connection for it, but not its last.
func (p *Pool[C]) makeRoom() bool {
	excess := len(p.open) + len(p.attempts) - p.config.Size
	switch {
	case p.life.Err() != nil:
		return false
	case excess < 0:
		return true
	case !p.needsReplacement():
		return false
	case excess < p.config.Spare:
		return true
	case len(p.attempts) > 0 || len(p.open) == 1:
		return false
	case len(p.idle) > 0:
		p.remove(p.idle[0])
		return true
	}
	var victim *member[C]
	for _, m := range p.open {
		if m.evicted {
			return false // there is room once it is back
		}
		if m.abandoned != 0 {
			victim = m
		}
	}
	if victim != nil {
		p.evict(victim)
	}
	return false
}

// connect begins an attempt for w.
func (p *Pool[C]) connect(w *waiter[C]) *member[C] {
	p.serial++
	m, serial, replaces := &member[C]{began: time.Now()}, p.serial, p.needsReplacement()
	p.attempts, w.connecting = append(p.attempts, m), true
	go func() {
		conn, err := p.config.Connect(p.life, replaces)
		p.mu.Lock()
		defer p.settleAndUnlock()
		p.attempts, w.connecting = without(p.attempts, m), false
		p.last = Outcome{m.began, time.Now(), err}
		if err != nil {
			p.connectFailed()
			return
		}
		m.conn, p.open[conn], p.idle = conn, m, append(p.idle, m)
		p.failures, p.newest = 0, max(p.newest, serial)
		p.evictSuperseded()
	}()
	return m
}

// connectFailed acts on p.last.
func (p *Pool[C]) connectFailed() {
	p.failures++
	if p.last.isSlow() {
		p.timedOut = p.last.Ended
	}
	if len(p.open) == 0 {
		p.fail(p.last.Err, func(w *waiter[C]) bool { return !w.connecting && !w.since.After(p.last.Began) })
	}
	p.failStalled()
	time.AfterFunc(p.config.Pause, p.settle)
}
