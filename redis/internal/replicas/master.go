package replicas

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/clock"
	"github.com/interlock-go/lock/internal/stores/redisconn"
)

const (
	// idleAfter is the time without an INFO in which a new replica could join, and take over.
	idleAfter = time.Second
	// returnWithin is that time for a replica that the Sentinels know already.
	returnWithin = 100 * time.Millisecond
)

// unknown stands for a number of replicas that differs from every INFO's.
const unknown = -1

// These say that a write must be repeated before it counts: at once, or after a while.
var (
	ErrUnconfirmed = fmt.Errorf("%w: the master's replicas have not confirmed", driver.ErrUnavailable)
	ErrPaused      = fmt.Errorf("%w: new locks pause", driver.ErrUnavailable)
)

// Master is what a store knows of one master's replicas.
type Master struct {
	log *slog.Logger

	mu          sync.Mutex
	last        Info
	lastSent    time.Time // of the INFO behind last
	judged      time.Time // when last was accepted; zero before the first write
	responsive  int       // how many replicas WAIT can expect, or unknown
	hadReplicas bool      // then one can return at any time
	noWait      bool      // the server lacks WAIT, so hidden replicas are ignored
	slow        slowReplicas

	pauses map[string]pause // by the suspect's address; one stays after its end, so that no other follows
	absent bool             // see Answer

	cause error // why the latest write did not count

	// What the master has answered between these times of clock.Mono is on its replicas.
	confirmedFrom, confirmedUntil time.Duration
}

// NewMaster returns a Master that knows no replica.
func NewMaster(log *slog.Logger) *Master { return &Master{log: log, pauses: make(map[string]pause)} }

// Remember notes what the handshake has found. confirmed is the answer to a WAIT for the hidden
// replicas, or negative if the server lacks WAIT.
func (m *Master) Remember(found Info, confirmed int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.noWait = found.Hidden > 0 && confirmed < 0
	m.noteLocked(found)
	if found.Hidden > 0 && !m.noWait && confirmed < m.responsive { // they are tried again like slow ones
		m.slow.leaveOut(confirmed, minLeftOut, time.Now())
	}
}

// IgnoreHidden notes that the server lacks WAIT.
func (m *Master) IgnoreHidden() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.noWait = true
}

func (m *Master) noteLocked(found Info) {
	m.responsive = m.responsiveLocked(&found)
	m.last = found
	m.hadReplicas = m.hadReplicas || m.responsive > 0 || found.Attached != nil
}

func (m *Master) responsiveLocked(found *Info) int {
	if m.noWait {
		return found.Responsive()
	}
	return found.Responsive() + found.Hidden
}

// Plan has the checks that follow a write.
type Plan struct {
	WaitFor int  // how many replicas WAIT asks for, if it is positive
	Info    bool // without it, the write counts as it is

	responsive int
	sent       time.Time
	warning    string // for the log
}

// Plan returns the checks of a write that is sent now.
func (m *Master) Plan() Plan {
	now := time.Now()
	m.mu.Lock()
	defer m.mu.Unlock()
	return Plan{
		WaitFor: m.slow.waitFor(m.responsive, now), Info: m.hadReplicas || now.Sub(m.judged) >= idleAfter,
		responsive: m.responsive, sent: now,
	}
}

// Judge returns why the write before these checks does not count, or nil. confirmed is the answer to
// WAIT, and found that to INFO.
func (m *Master) Judge(ctx context.Context, p *Plan, confirmed int, found Info, ask Ask) error {
	err := m.judge(ctx, p, confirmed, found, ask)
	if p.warning != "" {
		m.log.Warn("redis: " + p.warning)
	}
	return err
}

func (m *Master) judge(ctx context.Context, p *Plan, confirmed int, found Info, ask Ask) error {
	answered := time.Now()
	m.mu.Lock()
	defer m.mu.Unlock()
	q := m.questionLocked(found, answered)
	q.took = answered.Sub(p.sent)
	var paused error
	if ask != nil && !found.IsReplica && m.mustAskLocked(&q) {
		paused = m.weighLocked(p, &q, m.askUnlocked(ctx, q, ask))
	}
	if !p.sent.Before(m.lastSent) {
		if found.ID != m.last.ID {
			m.slow = slowReplicas{}
		}
		m.noteLocked(found)
		maps.DeleteFunc(m.pauses, func(addr string, _ pause) bool { return found.has(addr) })
		m.lastSent = p.sent
		m.judged = time.Now()
	}
	if q.missing != nil || found.ID != q.last.ID || paused != nil {
		m.confirmedFrom = clock.Mono()
	}

	switch {
	case paused != nil:
		m.cause = paused
	case found.IsReplica:
		m.cause = nil
		return fmt.Errorf("%w: %w", driver.ErrUnavailable, redisconn.ErrReplica)
	case m.responsiveLocked(&found) != p.responsive, p.WaitFor > 0 && !m.observeWaitLocked(p, confirmed, answered):
		m.cause = ErrUnconfirmed
	default:
		m.cause = nil
		m.confirmedUntil = max(m.confirmedUntil, clock.At(p.sent))
	}
	return m.cause
}

func (m *Master) questionLocked(found Info, now time.Time) Question {
	q := Question{found: found, last: m.last, gap: now.Sub(m.judged), missing: found.lacks(m.last.Attached)}
	for addr, p := range m.pauses {
		if !now.Before(p.until) || found.has(addr) {
			continue
		}
		if q.paused = true; indexOf(q.missing, addr) < 0 {
			q.missing = append(q.missing, Replica{Addr: addr, Online: true, Responsive: true})
		}
	}
	return q
}

// mustAskLocked reports whether the master's own answer leaves open that it was replaced.
func (m *Master) mustAskLocked(q *Question) bool {
	switch {
	case q.paused || q.missing != nil:
		return true
	case q.found.hidesAll(): // no list can be compared with it
		return false
	}
	mayHaveReturned := m.absent && q.gap >= returnWithin
	return q.found.ID != q.last.ID || q.gap >= idleAfter || mayHaveReturned
}

func (m *Master) askUnlocked(ctx context.Context, q Question, ask Ask) Answer {
	m.mu.Unlock()
	defer m.mu.Lock()
	if deadline, limited := ctx.Deadline(); limited { // leave time to repeat the write
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Until(deadline)/2)
		defer cancel()
	}
	return ask(ctx, q)
}

// weighLocked notes the answer to q, and returns an error if writes pause.
func (m *Master) weighLocked(p *Plan, q *Question, a Answer) (err error) {
	now := time.Now()
	if !p.sent.Before(m.lastSent) {
		m.absent = a.absent
		maps.DeleteFunc(m.pauses, func(addr string, old pause) bool {
			outdated := !now.Before(old.until) && (q.gap > longPause || q.found.ID != m.last.ID)
			return outdated || !slices.ContainsFunc(a.suspects, func(s suspect) bool { return s.addr == addr })
		})
	}
	m.hadReplicas = m.hadReplicas || a.absent || a.suspects != nil
	for _, s := range a.suspects {
		before, known := m.pauses[s.addr]
		next := before.after(s.evidence, now)
		m.pauses[s.addr] = next
		s.evidence = next.evidence
		if !known || next.evidence != before.evidence {
			p.warning = "new locks pause: " + s.String()
		}
		if err == nil && now.Before(next.until) {
			err = fmt.Errorf("%w: %v", ErrPaused, s)
		}
	}
	return err
}

func (m *Master) observeWaitLocked(p *Plan, confirmed int, now time.Time) bool {
	wereInTime := m.slow.leftOutFor == 0
	counts := m.slow.observe(p, confirmed, now)
	if wereInTime && m.slow.leftOutFor > 0 {
		p.warning = fmt.Sprintf("new locks wait for only %d of %d replicas, since the others are slow: interlock doctor names them", m.slow.waitLimit, p.responsive)
	}
	return counts
}

// Failed notes that the checks have no answer. If a caller or a client has timed out before WAIT would
// have, it may never see the INFO behind a WAIT for a replica that is slow or gone. So the next attempt
// has only INFO.
func (m *Master) Failed(p *Plan, timedOut bool) {
	now := time.Now()
	m.mu.Lock()
	defer m.mu.Unlock()
	mayStillWait := p.WaitFor > 0 && now.Sub(p.sent) < 3*WaitTimeout
	if !mayStillWait || !timedOut {
		m.cause = nil
		return
	}
	m.slow.miss(p, p.WaitFor-1, now)
	m.responsive = unknown
}

// Cause returns why the latest write did not count, if that was recent and it is being repeated.
func (m *Master) Cause() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if time.Since(m.judged) > shortPause {
		return nil
	}
	return m.cause
}

// HasReplicas reports whether the master has one, or may get one back.
func (m *Master) HasReplicas() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.hadReplicas
}

// Confirms reports whether a later write has confirmed an unchecked one, which was sent and answered
// at these times of clock.Mono.
func (m *Master) Confirms(sent, answered time.Duration) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.confirmedFrom < sent && answered < m.confirmedUntil
}
