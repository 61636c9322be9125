package locktest

import (
	"cmp"
	"context"
	"iter"
	"time"

	"github.com/interlock-go/lock/driver"
)

// process is one Locker's connection to the store, and its [driver.Store].
type process struct {
	*store

	// Under store.mu:
	connection context.Context // ends when the process is cut off
	disconnect context.CancelFunc
	queued     map[string]string // the names that its claims wait for, by the claim's ID
}

func newProcess(s *store) *process {
	p := &process{store: s, queued: map[string]string{}}
	p.connect()
	return p
}

// connect does nothing if the process is connected.
func (p *process) connect() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.connection == nil || p.connection.Err() != nil {
		p.connection, p.disconnect = context.WithCancel(context.Background())
	}
}

// cutOff also removes the process's waiters. In the memory store their places would never expire.
func (p *process) cutOff() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.disconnect()
	for id, name := range p.queued {
		p.Store.Do(context.Background(), []*driver.Claim{{Op: driver.Free, Name: name, ID: id}})
	}
	clear(p.queued)
}

func (p *process) currentConnection() context.Context {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.connection
}

// ask calls do, unless the store is away or the process is cut off.
func (p *process) ask(ctx context.Context, do func()) error {
	p.mu.Lock()
	delay := p.delay
	p.mu.Unlock()
	if delay > 0 {
		timer := time.NewTimer(delay)
		defer timer.Stop()
		select {
		case <-timer.C:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.away || p.connection.Err() != nil {
		return driver.ErrUnavailable
	}
	do()
	return nil
}

// Do implements [driver.Store].
func (p *process) Do(ctx context.Context, claims []*driver.Claim) {
	err := p.ask(ctx, func() {
		for _, c := range claims {
			p.sendLocked(c, func(c *driver.Claim) { p.Store.Do(ctx, []*driver.Claim{c}) })
			p.retoken(c)
		}
	})
	if err != nil {
		for _, c := range claims {
			c.Answer = driver.Answer{Err: err}
		}
	}
}

// Inspect implements [driver.Inspector].
func (p *process) Inspect(ctx context.Context, name string) (all []driver.Entry, err error) {
	err = p.ask(ctx, func() {
		all, _ = p.Store.Inspect(ctx, name) // it has no errors
		for i := range all {
			p.retell(&all[i])
		}
	})
	return all, err
}

// List implements [driver.Inspector].
func (p *process) List(ctx context.Context, prefix string) iter.Seq2[driver.Entry, error] {
	return func(yield func(driver.Entry, error) bool) {
		var all []driver.Entry
		err := p.ask(ctx, func() {
			for e := range p.Store.List(ctx, prefix) { //nolint:errcheck // it has no errors
				p.retell(&e)
				all = append(all, e)
			}
		})
		for _, e := range all {
			if !yield(e, nil) {
				return
			}
		}
		if err != nil {
			yield(driver.Entry{}, err)
		}
	}
}

// Revoke implements [driver.Inspector].
func (p *process) Revoke(ctx context.Context, e driver.Entry) error {
	if err := p.ask(ctx, func() {}); err != nil {
		return err
	}
	return p.Store.Revoke(ctx, e)
}

// sendLocked passes c to the memory store, whose news of a loss reaches only a connected process
// that is not paused.
func (p *process) sendLocked(c *driver.Claim, call func(*driver.Claim)) {
	sent := *c
	if lost := c.Lost; lost != nil {
		name := c.Name
		sent.Lost = func(err error) {
			if p.hearsOfLoss(name) {
				lost(err)
			}
		}
	}
	call(&sent)
	c.Answer = sent.Answer
	if c.State == driver.Queued {
		p.queued[c.ID] = c.Name
	} else {
		delete(p.queued, c.ID)
	}
}

func (p *process) hearsOfLoss(name string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.connection.Err() == nil && !p.paused[name]
}

// whileConnected calls wait with a ctx that also ends when the process is cut off.
func (p *process) whileConnected(ctx context.Context, wait func(context.Context)) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(p.currentConnection(), cancel)()
	wait(ctx)
}

// Wait implements [driver.Waiter].
func (p *process) Wait(ctx context.Context, c *driver.Claim) {
	p.whileConnected(ctx, func(ctx context.Context) { p.Store.Wait(ctx, c) })
}

// Watch implements [driver.Watcher].
func (p *process) Watch(ctx context.Context, name string, changed func()) error {
	p.whileConnected(ctx, func(ctx context.Context) { _ = p.Store.Watch(ctx, name, changed) })
	return cmp.Or(ctx.Err(), driver.ErrUnavailable)
}
