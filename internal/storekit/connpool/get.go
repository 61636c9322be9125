package connpool

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/interlock-go/lock/driver"
)

// stallLimit is how long a caller that can get no new connection waits while none comes back.
const stallLimit = 3 * time.Second

// waiter is a call of Get that found no idle connection.
type waiter[C comparable] struct {
	urgent  bool
	since   time.Time
	patient time.Time     // until then it takes no outdated connection
	haste   time.Duration // see hasteOf

	done chan struct{} // closed when conn or err is set
	conn C
	err  error
}

// Get returns a connection, which must be passed to Put or Drop. The error is that of ctx, or of
// an attempt to connect. While a connection is open, it is never a refusal.
func (p *Pool[C]) Get(ctx context.Context, urgent bool) (C, error) {
	haste := hasteOf(ctx, urgent)
	p.mu.Lock()
	if len(p.waiters) == 0 {
		if m := p.takeIdle(p.config.Patience == 0); m != nil {
			m.taken = time.Now()
			m.haste = haste
			p.scheduleCheck()
			p.mu.Unlock()
			return m.conn, nil
		}
	}
	w := p.enqueue(ctx, urgent)
	w.haste = haste
	p.settleAndUnlock()
	for wake := time.NewTimer(time.Until(w.patient)); ; {
		select {
		case <-w.done:
			return w.conn, w.err
		case <-ctx.Done():
		case <-wake.C:
			wake.Reset(stallLimit)
		}
		p.mu.Lock()
		if err := ctx.Err(); err != nil {
			p.fail(err, func(other *waiter[C]) bool { return other == w })
		} else {
			p.failStalled()
		}
		p.settleAndUnlock()
	}
}

// The methods below need p.mu.

func (p *Pool[C]) enqueue(ctx context.Context, urgent bool) *waiter[C] {
	w := &waiter[C]{urgent: urgent, since: time.Now(), done: make(chan struct{})}
	if p.life.Err() != nil {
		w.err = ErrClosed
		close(w.done)
		return w
	}
	patience := p.config.Patience
	if deadline, ok := ctx.Deadline(); ok {
		patience = min(patience, time.Until(deadline)/4)
	}
	w.patient = w.since.Add(patience)
	if len(p.attempts) > 0 { // attempts that hang must not delay every caller
		w.patient = p.attempts[0].began.Add(patience)
	}
	at := len(p.waiters)
	for urgent && at > 0 && !p.waiters[at-1].urgent {
		at--
	}
	p.waiters = slices.Insert(p.waiters, at, w)
	return w
}

// fail ends the calls of Get that match.
func (p *Pool[C]) fail(err error, match func(*waiter[C]) bool) {
	p.waiters = slices.DeleteFunc(p.waiters, func(w *waiter[C]) bool {
		if !match(w) {
			return false
		}
		w.err = err
		close(w.done)
		return true
	})
}

// failStalled ends the calls that have seen an attempt fail, and have reached stallLimit.
func (p *Pool[C]) failStalled() {
	limit := time.Now().Add(-stallLimit)
	if p.last.Err == nil || len(p.open) == 0 || len(p.idle) > 0 || p.returned.After(limit) {
		return
	}
	err := fmt.Errorf("%w: no reply on the open connections, and no new one: %v", driver.ErrUnavailable, p.last.Err)
	p.fail(err, func(w *waiter[C]) bool { return !w.since.After(limit) && !w.since.After(p.last.Ended) })
}

// takeIdle returns the connection that was used last, if possible one that is not outdated, or nil.
func (p *Pool[C]) takeIdle(evenOutdated bool) *member[C] {
	at := len(p.idle) - 1
	for ; at >= 0; at-- {
		m := p.idle[at]
		if p.config.Outdated != nil && p.config.Outdated(m.conn) {
			p.outdate(m)
		}
		if m.outdated == 0 {
			break
		}
	}
	if at < 0 && evenOutdated {
		at = len(p.idle) - 1
	}
	if at < 0 {
		return nil
	}
	m := p.idle[at]
	p.idle = slices.Delete(p.idle, at, at+1)
	return m
}

// settleAndUnlock ends every change: it serves the waiters, connects for those that remain, and
// closes what is not needed.
func (p *Pool[C]) settleAndUnlock() {
	paused := p.isPaused()
	for len(p.waiters) > 0 && len(p.idle) > 0 {
		now, at := time.Now(), 0
		m := p.takeIdle(paused)
		if m == nil {
			at = slices.IndexFunc(p.waiters, func(w *waiter[C]) bool { return !w.patient.After(now) })
			if at < 0 {
				break
			}
			m = p.takeIdle(true)
		}
		m.taken = now
		m.haste = p.waiters[at].haste
		p.waiters[at].conn = m.conn
		close(p.waiters[at].done)
		p.waiters = slices.Delete(p.waiters, at, at+1)
	}
	if p.wanted && p.makeRoom() {
		p.wanted = false
		p.replacement = p.connect(false)
	}
	if !paused {
		p.connectForWaiters()
	} else if len(p.open)+len(p.attempts) == 0 {
		p.fail(p.last.Err, func(*waiter[C]) bool { return true })
	}
	p.scheduleCheck()
	for len(p.idle) > max(min(p.config.MaxIdle, p.config.Size-len(p.open)+len(p.idle)), 1) {
		p.remove(p.idle[0])
	}
	closing := p.closing
	p.closing = nil
	p.mu.Unlock()
	for _, c := range closing {
		p.config.Close(c)
	}
}
