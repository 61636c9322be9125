package connpool

import (
	"context"
	"slices"
	"time"

	"github.com/interlock-go/lock/internal/base/backoff"
)

const (
	// checkEvery is how often a Pool in use looks for silent connections and for attempts that hang.
	checkEvery = 100 * time.Millisecond
	// probeWaits is how many further attempts may begin while one waits for its probe.
	probeWaits = 4
	// tryAnywayEvery is how often an attempt goes on although its probe has no answer.
	tryAnywayEvery = 10 * time.Second
	// readDelay is the time for callers to read the answers that came with that to a probe.
	readDelay = 10 * time.Millisecond
)

// check is called by p.checker.
func (p *Pool[C]) check() {
	p.mu.Lock()
	defer p.settleAndUnlock()
	p.checking = false
	if p.config.Silence != nil {
		p.replaceSilent()
	}
}

// probe reports whether the doubtful attempt m should go on, and otherwise ends it. A slow server mostly
// answers what it owes along with the probe. A server that does not answer may have a successor elsewhere.
func (p *Pool[C]) probe(ctx context.Context, m *member[C], haste time.Duration) bool {
	limited, cancel := context.WithTimeout(ctx, probeWaits*haste)
	defer cancel()
	took := p.config.Probe(limited)
	unanswered := limited.Err() != nil
	if took > 0 {
		backoff.Sleep(ctx, min(took, checkEvery)+readDelay)
	}
	p.mu.Lock()
	defer p.settleAndUnlock()
	now := time.Now()
	p.pace.noteSlowness(took, now)
	if p.pace.isLate(took) { // probes are new connections too
		p.retryAt = now.Add(retryAfter)
	}
	if ctx.Err() != nil || !p.mayLogIn(took, unanswered, now) || !p.isStuck(now) {
		p.attempts = without(p.attempts, m)
		return false
	}
	if unanswered {
		p.triedAnyway = now
	}
	m.probes = false
	m.began = now
	return true
}

// The methods below need p.mu.

// mayLogIn reports whether a login may follow a probe that took the given time, or had no answer.
//
// Only a prompt answer shows that silent connections are dead. Redis 7 reads no request while new
// connections wait, so further logins would keep a slow server from answering at all.
func (p *Pool[C]) mayLogIn(took time.Duration, unanswered bool, now time.Time) bool {
	loggingIn := slices.ContainsFunc(p.attempts, func(m *member[C]) bool { return !m.probes })
	addsToLoad := loggingIn || p.pace.rests(now)
	if !unanswered {
		return !addsToLoad || !p.pace.isLate(took)
	}
	if addsToLoad && !p.config.FailsOver {
		return false
	}
	return now.Sub(p.triedAnyway) >= tryAnywayEvery && p.pace.slowness(now) == 0
}

// scheduleCheck arms p.checker while anybody waits for the server.
func (p *Pool[C]) scheduleCheck() {
	awaitsAnswers := p.config.Silence != nil && len(p.idle) < len(p.open)
	if !p.checking && p.life.Err() == nil && (awaitsAnswers || len(p.waiters) > 0) {
		p.checking = true
		p.checker.Reset(checkEvery)
	}
}

// replaceSilent begins an attempt if a request is unanswered for too long. All connections are
// outdated then, since one fault may have hit them all.
func (p *Pool[C]) replaceSilent() {
	now := time.Now()
	due := false
	for _, m := range p.open {
		if !p.pace.isSilent(p.config.Silence(m.conn), m.haste, now) {
			continue
		}
		superseded := p.isSuperseded(m)
		p.config.Silent(m.conn, superseded)
		due = due || !superseded && p.mayRetry(m.haste, now)
	}
	if !due {
		return
	}
	for _, m := range p.open {
		p.outdate(m)
	}
	if p.makeRoom() {
		p.connect(true)
	}
}

// isStuck reports whether a request or a waiter needs a new connection, and no attempt promises one.
func (p *Pool[C]) isStuck(now time.Time) bool {
	promising := func(m *member[C]) bool { return !m.probes && !p.pace.hangs(m.began, p.haste(), now) }
	if slices.ContainsFunc(p.attempts, promising) {
		return false
	}
	for _, m := range p.open {
		if !p.isSuperseded(m) && p.pace.isSilent(p.config.Silence(m.conn), m.haste, now) {
			return true
		}
	}
	return len(p.open) == 0 && len(p.waiters) > 0
}

// mayRetry reports whether the last attempt is old enough for another, whatever has become of it.
func (p *Pool[C]) mayRetry(haste time.Duration, now time.Time) bool {
	if now.Before(p.retryAt) {
		return false
	}
	if len(p.attempts) == 0 {
		return p.last.Err == nil || now.Sub(p.last.Began) >= haste
	}
	return p.pace.hangs(p.attempts[len(p.attempts)-1].began, haste, now)
}

// isPaused reports whether it is too soon after a failure to connect again.
func (p *Pool[C]) isPaused() bool {
	if p.last.Err == nil || time.Since(p.last.Ended) >= p.config.Pause {
		return false
	}
	failedQuickly := p.last.Ended.Sub(p.last.Began) < retryAfter
	keepsFailing := p.config.MaxFailures > 0 && p.failures >= p.config.MaxFailures
	return failedQuickly && (len(p.open) > 0 || keepsFailing)
}

// connectForWaiters begins the attempts that would serve a waiter sooner.
func (p *Pool[C]) connectForWaiters() {
	if len(p.waiters) == 0 {
		return
	}
	now := time.Now()
	if len(p.open) > 0 { // the wait for the first connection says nothing about the need for more
		p.pace.noteWaiters(now)
	}
	first := p.waiters[0]
	missing := min(len(p.waiters), p.shortage(first.urgent, now))
	for missing > 0 {
		mayAdd := len(p.attempts) < min(missing, p.pace.concurrentAttempts(now))
		// With Silence, the open connections show whether an attempt that hangs matters.
		retries := (p.config.Silence == nil || len(p.open) == 0) && p.mayRetry(first.haste, now)
		if !mayAdd && !retries || !p.makeRoom() {
			return
		}
		p.connect(!mayAdd)
	}
}

// shortage returns how many more connections would be of use.
func (p *Pool[C]) shortage(urgent bool, now time.Time) int {
	switch {
	case p.config.Few == 0, len(p.open) == 0:
		return p.config.Size
	case p.pace.isSlow(now) && p.pace.rests(now):
		return 0
	case p.isCostly() && (p.pace.hesitates(now) || p.awaitsLateAnswer()):
		return 0
	case p.pace.isDistant():
		return p.config.Size
	}
	n := p.config.Few
	if urgent {
		n++
	}
	for _, m := range p.open {
		if !p.isSuperseded(m) {
			n--
		}
	}
	return n
}

func (p *Pool[C]) isCostly() bool { return p.config.Costly != nil && p.config.Costly() }

// awaitsLateAnswer reports whether the server is slow right now, which pace learns only from the answer.
func (p *Pool[C]) awaitsLateAnswer() bool {
	for _, m := range p.open {
		if !p.isSuperseded(m) && p.pace.isLate(p.config.Silence(m.conn)) {
			return true
		}
	}
	return false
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

// makeRoom reports whether another connection may be made. A full Pool gives up its newest attempt
// if that hangs, but not its oldest. For a replacement it gives up a connection, but not its last.
func (p *Pool[C]) makeRoom() bool {
	excess := len(p.open) + len(p.attempts) - p.config.Size
	switch {
	case p.life.Err() != nil:
		return false
	case excess < 0, excess < p.config.Spare && p.needsReplacement():
		return true
	case len(p.attempts) > 0 && !p.mayRetry(p.haste(), time.Now()):
		return false
	case len(p.attempts) > 1:
		p.attempts[len(p.attempts)-1].cancel() // there is room once it has ended
		return false
	case !p.needsReplacement() || len(p.open) <= 1:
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

// haste returns that of the most urgent caller.
func (p *Pool[C]) haste() time.Duration {
	haste := retryAfter
	if len(p.waiters) > 0 {
		haste = p.waiters[0].haste
	}
	for _, m := range p.open {
		haste = min(haste, m.haste)
	}
	return haste
}

// connect begins an attempt. doubtful says that it is needless if the server is only slow.
func (p *Pool[C]) connect(doubtful bool) *member[C] {
	p.serial++
	serial := p.serial
	replaces := p.needsReplacement()
	ctx, cancel := context.WithCancel(p.life)
	m := &member[C]{began: time.Now(), cancel: cancel, haste: retryAfter}
	probes := doubtful && p.isCostly()
	m.probes = probes
	p.attempts = append(p.attempts, m)
	haste := p.haste()
	go func() {
		defer cancel()
		if probes && !p.probe(ctx, m, haste) {
			return
		}
		conn, err := p.config.Connect(ctx, replaces)
		p.mu.Lock()
		defer p.settleAndUnlock()
		p.attempts = without(p.attempts, m)
		if err != nil && ctx.Err() != nil {
			return // that says nothing about the server
		}
		p.last = Outcome{m.began, time.Now(), err}
		if err != nil {
			p.connectFailed()
			return
		}
		m.conn = conn
		p.connected(m, serial)
	}()
	return m
}

// connected adds the connection that p.last has made.
func (p *Pool[C]) connected(m *member[C], serial uint64) {
	p.open[m.conn] = m
	p.idle = append(p.idle, m)
	p.failures = 0
	p.pace.connected(p.last.Ended.Sub(m.began), p.last.Ended)
	if serial > p.newest {
		p.newest = serial
		p.newestConn = m.conn
	}
	for _, older := range p.attempts {
		if older.began.Before(m.began) && p.pace.hangs(older.began, min(p.haste(), silentAfter), p.last.Ended) {
			older.cancel() // a later one has overtaken it
		}
	}
	p.evictSuperseded()
}

// connectFailed acts on p.last.
func (p *Pool[C]) connectFailed() {
	p.failures++
	olderMaySucceed := len(p.attempts) > 0 && p.attempts[0].began.Before(p.last.Began)
	if len(p.open) == 0 && !olderMaySucceed {
		p.fail(p.last.Err, func(w *waiter[C]) bool { return !w.since.After(p.last.Began) })
	}
	p.failStalled()
	time.AfterFunc(p.config.Pause, p.settle)
}
