// Package connpool is the pool of the stores whose locks do not depend on one connection. It has
// the rules for replacing a connection, so that held locks outlive a time in which the server
// accepts no new ones:
//
//  1. A connection is outdated if it may lead to the wrong server, or to none. It stays in use
//     until a connection that was begun after that works, and beyond if it proves to be as good.
//  2. A request that is given up keeps its connection: see [Pool.Abandon].
//  3. Connections are made in the background. An attempt outlives its caller and serves a later
//     one, or a server whose login takes longer than a request could never be reached.
//  4. Callers get connections in order of arrival, urgent ones first. If no new one can be had,
//     they wait for those in use.
//  5. A login costs a server as much as a hundred requests. So connections are made one at a time,
//     unless the server is distant and prompt. An attempt that hangs is joined by another each second.
//  6. A slow server is not a silent one: the time limits grow with its recent answers. See pace.go.
package connpool

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"
)

// LateLimit is how long an abandoned request keeps a connection that nothing has replaced.
const LateLimit = time.Minute

// ErrClosed is the error of Get after Close.
var ErrClosed = errors.New("the connection pool is closed")

// Config configures a Pool.
type Config[C comparable] struct {
	// Connect makes a connection. It sets its own time limit: ctx ends only with the Pool, or in favor
	// of a later attempt. If replaces is set, others are closed on success, so it must check that the
	// server can serve.
	Connect func(ctx context.Context, replaces bool) (C, error)
	// Close closes a connection that is not in use.
	Close func(C)
	// Outdated, if not nil, is asked about idle connections before use. It must not block.
	Outdated func(C) bool
	// AsGood, if not nil, reports whether an outdated connection that still answers may stay beside a
	// newer one, which may be closed. It must not block.
	AsGood func(outdated, newer C) bool

	// Silence, if not nil, returns for how long a connection has owed an answer that the server gives
	// at once, or 0. If that is too long, the Pool replaces its connections, and calls Silent again and
	// again. replaced says that a newer connection works. Neither may block.
	Silence func(C) time.Duration
	Silent  func(c C, replaced bool)
	// Costly, if not nil, reports whether a login costs the server milliseconds. It needs Probe and
	// Silence, and must not block.
	Costly func() bool
	// Probe asks the server something that costs it much less than a login, on a new
	// connection. It returns how long the answer took, or 0 without one. If it returns 0 before ctx
	// ends, the login follows at once.
	Probe func(ctx context.Context) time.Duration
	// FailsOver says that Connect may find another server than the one that Probe asks.
	FailsOver bool

	// Size is the most connections at a time, and Spare how many more there may be during a
	// replacement. MaxIdle is the most that are kept idle.
	Size, Spare, MaxIdle int
	// Few, if not 0, is how many connections are made for callers, unless the server is distant. An
	// urgent caller gets one more. It needs Silence.
	Few int
	// Patience is how long a caller waits for a new connection before it takes an outdated one.
	Patience time.Duration
	// Pause is the time without attempts to connect after one has failed, if a connection is open
	// or MaxFailures have failed in a row. Zero MaxFailures is no limit.
	Pause       time.Duration
	MaxFailures int
}

// Pool is a bounded set of connections to one server. It is safe for concurrent use.
type Pool[C comparable] struct {
	config Config[C]
	life   context.Context
	cancel context.CancelFunc

	mu          sync.Mutex
	open        map[C]*member[C]
	idle        []*member[C] // the last is used next
	attempts    []*member[C] // oldest first
	waiters     []*waiter[C] // in the order in which they are served
	closing     []C          // for settleAndUnlock
	serial      uint64       // of the latest attempt
	newest      uint64       // the highest serial of an attempt that has succeeded
	newestConn  C            // of that attempt
	wanted      bool         // Replace waits for room
	replacement *member[C]   // the last attempt that Replace began
	returned    time.Time    // of the last Put
	last        Outcome
	failures    int       // attempts that have failed in a row
	triedAnyway time.Time // see tryAnywayEvery
	retryAt     time.Time // no doubtful attempt begins before it
	pace        pace
	checker     *time.Timer // calls check
	checking    bool        // checker is armed
}

// Outcome is that of an attempt to connect.
type Outcome struct {
	Began, Ended time.Time
	Err          error
}

// member is a connection, or an attempt to make one.
type member[C comparable] struct {
	conn   C
	began  time.Time          // of the attempt
	cancel context.CancelFunc // ends the attempt
	probes bool               // the attempt waits for Config.Probe
	taken  time.Time          // when a caller last got it
	haste  time.Duration      // of that caller while it waits: see hasteOf
	// If it is outdated, or its request is abandoned: the first serial that supersedes it. Otherwise 0.
	outdated, abandoned uint64
	answered            bool        // it has been put back since it became outdated
	interrupt           *time.Timer // ends the abandoned request
	evicted             bool        // interrupt was made to fire
}

// New returns a Pool without connections, which must be closed.
func New[C comparable](config Config[C]) *Pool[C] {
	p := &Pool[C]{config: config, open: make(map[C]*member[C])}
	p.life, p.cancel = context.WithCancel(context.Background()) //nolint:gosec // Close calls it
	p.checker = time.AfterFunc(time.Hour, p.check)
	p.checker.Stop()
	return p
}

// Put takes back a connection that works.
func (p *Pool[C]) Put(c C) {
	p.mu.Lock()
	defer p.settleAndUnlock()
	m := p.open[c]
	now := time.Now()
	p.pace.answered(now.Sub(m.taken), now)
	m.answered = true
	m.haste = retryAfter
	p.keepIfAsGood(m)
	interrupted := m.interrupt != nil && !m.interrupt.Stop()
	if interrupted || m.evicted || p.isSuperseded(m) {
		p.remove(m)
		return
	}
	m.abandoned, m.interrupt = 0, nil
	p.idle, p.returned = append(p.idle, m), now
}

// Drop takes back a connection that is of no use, and closes it.
func (p *Pool[C]) Drop(c C) {
	p.mu.Lock()
	defer p.settleAndUnlock()
	p.remove(p.open[c])
}

// Abandon reports that nobody waits for the request on c any more. The store still reads the reply,
// and then calls Put or Drop. The Pool calls interrupt, which must end the request, once a newer
// connection works or LateLimit has passed. Until then c counts towards Size, which bounds the
// requests that pile up at a stalled server.
func (p *Pool[C]) Abandon(c C, interrupt func()) {
	p.mu.Lock()
	defer p.settleAndUnlock()
	m := p.open[c]
	m.abandoned, m.interrupt = p.serial+1, time.AfterFunc(LateLimit, interrupt)
	m.haste = retryAfter
	m.answered = false
	if p.isSuperseded(m) {
		p.evict(m)
	}
}

// Distrust makes c and the idle connections outdated: one fault may have hit them all.
func (p *Pool[C]) Distrust(c C) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.outdate(p.open[c])
	p.outdate(p.idle...)
}

// Replace makes all connections outdated, and begins a new one. While an earlier replacement is
// under way, it does nothing and returns false.
func (p *Pool[C]) Replace() bool {
	p.mu.Lock()
	defer p.settleAndUnlock()
	if slices.Contains(p.attempts, p.replacement) {
		return false
	}
	for _, m := range p.open {
		p.outdate(m)
	}
	p.outdate(p.attempts...)
	p.wanted = true
	return true
}

// CloseIdle closes the idle connections that match, while more than keep are idle.
func (p *Pool[C]) CloseIdle(keep int, match func(C) bool) {
	p.mu.Lock()
	defer p.settleAndUnlock()
	for _, m := range slices.Clone(p.idle) {
		if len(p.idle) > keep && match(m.conn) {
			p.remove(m)
		}
	}
}

// Any reports whether a connection matches. It may be in use.
func (p *Pool[C]) Any(match func(C) bool) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	for c := range p.open {
		if match(c) {
			return true
		}
	}
	return false
}

// State is a snapshot of a Pool.
type State struct {
	Open, Idle, Connecting int
	Returned               time.Time // of the last Put
	Last                   Outcome
	Rests                  bool // the last login was slow, or an answer is late, so the next login should wait if it can
}

// State returns the present state.
func (p *Pool[C]) State() State {
	p.mu.Lock()
	defer p.mu.Unlock()
	rests := p.pace.rests(time.Now()) || p.isCostly() && p.awaitsLateAnswer()
	return State{len(p.open), len(p.idle), len(p.attempts), p.returned, p.last, rests}
}

// Close closes the connections: those that a caller uses when they come back, and the others now.
func (p *Pool[C]) Close() {
	p.mu.Lock()
	defer p.settleAndUnlock()
	p.cancel()
	p.checker.Stop()
	p.evictSuperseded()
	p.fail(ErrClosed, func(*waiter[C]) bool { return true })
}

func (p *Pool[C]) settle() {
	p.mu.Lock()
	p.settleAndUnlock()
}

// The methods below need p.mu.

func (p *Pool[C]) outdate(members ...*member[C]) {
	for _, m := range members {
		if m.outdated == 0 {
			m.outdated = p.serial + 1
		}
		m.answered = false
	}
}

// keepIfAsGood saves the login that would replace an outdated connection.
func (p *Pool[C]) keepIfAsGood(m *member[C]) {
	replaced := m.outdated != 0 && m.outdated <= p.newest
	if replaced && m.answered && p.config.AsGood != nil && p.config.AsGood(m.conn, p.newestConn) {
		m.outdated = 0
	}
}

func (p *Pool[C]) isSuperseded(m *member[C]) bool {
	return m.outdated != 0 && m.outdated <= p.newest || m.abandoned != 0 && m.abandoned <= p.newest || p.life.Err() != nil
}

func (p *Pool[C]) evictSuperseded() {
	for _, m := range p.open {
		p.keepIfAsGood(m)
		if p.isSuperseded(m) {
			p.evict(m)
		}
	}
}

// evict ends a connection, unless a caller uses it.
func (p *Pool[C]) evict(m *member[C]) {
	if m.interrupt != nil && m.interrupt.Stop() {
		m.evicted = true
		m.interrupt.Reset(0)
	} else if slices.Contains(p.idle, m) {
		p.remove(m)
	}
}

func (p *Pool[C]) remove(m *member[C]) {
	if m.interrupt != nil {
		m.interrupt.Stop()
	}
	delete(p.open, m.conn)
	p.idle, p.closing = without(p.idle, m), append(p.closing, m.conn)
}

func without[T comparable](all []T, one T) []T {
	return slices.DeleteFunc(all, func(v T) bool { return v == one })
}
