package locktest

import (
	"context"

	"github.com/interlock-go/lock/driver"
)

// Away, CutOff and Delay also apply to records and tickets. The memory store's methods have no errors.

// ReadRecord implements [driver.Recorder].
func (p *process) ReadRecord(ctx context.Context, name string) (millis int64, err error) {
	err = p.ask(ctx, func() { millis, _ = p.Store.ReadRecord(ctx, name) })
	return millis, err
}

// RaiseRecord implements [driver.Recorder].
func (p *process) RaiseRecord(ctx context.Context, name string, millis int64) error {
	return p.ask(ctx, func() { _ = p.Store.RaiseRecord(ctx, name, millis) })
}

// RemoveRecord implements [driver.Recorder].
func (p *process) RemoveRecord(ctx context.Context, name string) error {
	return p.ask(ctx, func() { _ = p.Store.RemoveRecord(ctx, name) })
}

// Detach implements [driver.Detacher].
func (p *process) Detach(ctx context.Context, c *driver.Claim) {
	if err := p.ask(ctx, func() { p.Store.Detach(ctx, c) }); err != nil {
		c.Answer = driver.Answer{Err: err}
	}
}

// Resume implements [driver.Detacher].
func (p *process) Resume(ctx context.Context, c *driver.Claim) {
	resume := func(c *driver.Claim) { p.Store.Resume(ctx, c) }
	if err := p.ask(ctx, func() { p.sendLocked(c, resume) }); err != nil {
		c.Answer = driver.Answer{Err: err}
	}
}
