package pgconnect

import (
	"context"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/interlock-go/lock/internal/base/backoff"
)

const (
	// PollInterval is the pause between two questions to a standby.
	PollInterval = 500 * time.Millisecond
	// pollTimeout limits one question.
	pollTimeout = 5 * time.Second
	// watchLinger is how long the polling outlasts the last call of Need, so that short locks cause few logins.
	watchLinger = 10 * time.Second
	// maxErrorPause is the longest pause after an address has failed.
	maxErrorPause = 10 * time.Second
	// primaryPause is the pause after an address has led to a primary, usually the store's own.
	primaryPause = time.Minute
)

// Watch finds a promoted standby while a store holds locks. The old primary cannot tell its holders of
// one: it does not know, or its host is dead. Each address is polled on a connection of its own, so a
// dead host delays no other. Only a connection to a standby stays open.
type Watch struct {
	Connector *Connector
	Options   Options
	// Go starts a goroutine, whose ctx ends with the store.
	Go func(func(ctx context.Context))
	// Check finds out whether the server at addr is a standby, and acts if it is not. wasStandby is its
	// last result for that address.
	Check func(ctx context.Context, conn *pgconn.PgConn, addr string, wasStandby bool) (isStandby bool, err error)
	// IsUrgent reports whether every address must be polled without further pauses.
	IsUrgent func() bool

	mu     sync.Mutex
	needed map[string]time.Time // the last call of Need for each address that is being polled
}

// Need has addr polled for the next watchLinger. It does not block.
func (w *Watch) Need(addr string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.needed == nil {
		w.needed = make(map[string]time.Time)
	}
	if _, running := w.needed[addr]; !running {
		w.Go((&poller{Watch: w, addr: addr, retry: backoff.Exponential{Min: 2 * PollInterval, Max: maxErrorPause}}).run)
	}
	w.needed[addr] = time.Now()
}

// retire reports whether the poller of addr must stop.
func (w *Watch) retire(addr string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if time.Since(w.needed[addr]) < watchLinger {
		return false
	}
	delete(w.needed, addr)
	return true
}

// poller polls one address. It belongs to one goroutine.
type poller struct {
	*Watch
	addr string

	conn       *pgconn.PgConn // may be nil
	wasStandby bool
	due        time.Time // of the next poll, unless that is urgent
	retry      backoff.Exponential
}

func (p *poller) run(ctx context.Context) {
	defer p.disconnect()
	for ctx.Err() == nil && !p.retire(p.addr) {
		if time.Now().Before(p.due) && !p.IsUrgent() {
			p.disconnect()
		} else {
			p.due = time.Now().Add(p.poll(ctx))
		}
		backoff.Sleep(ctx, PollInterval)
	}
}

// poll calls Check, and returns the further pause.
func (p *poller) poll(ctx context.Context) time.Duration {
	isStandby, err := p.check(ctx)
	if err != nil {
		p.disconnect()
		return p.retry.Next()
	}
	p.retry.Reset()
	if p.wasStandby = isStandby; isStandby {
		return 0
	}
	return primaryPause
}

func (p *poller) check(ctx context.Context) (isStandby bool, err error) {
	if p.conn == nil {
		o := p.Options
		o.OnlyAddr = p.addr
		o.AnyServer = true
		if p.conn, err = p.Connector.ConnectInOrder(ctx, o); err != nil {
			return false, err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	return p.Check(ctx, p.conn, p.addr, p.wasStandby)
}

func (p *poller) disconnect() {
	if p.conn != nil {
		Close(p.conn)
		p.conn = nil
	}
}
