package locktest

import (
	"context"

	"github.com/interlock-go/lock/driver"
)

// Away and Delay also apply to records and tickets. The memory store's methods have no errors.

// ReadRecord implements [driver.Recorder].
func (s *store) ReadRecord(ctx context.Context, name string) (millis int64, err error) {
	err = s.ask(ctx, func() { millis, _ = s.Store.ReadRecord(ctx, name) })
	return millis, err
}

// RaiseRecord implements [driver.Recorder].
func (s *store) RaiseRecord(ctx context.Context, name string, millis int64) error {
	return s.ask(ctx, func() { _ = s.Store.RaiseRecord(ctx, name, millis) })
}

// RemoveRecord implements [driver.Recorder].
func (s *store) RemoveRecord(ctx context.Context, name string) error {
	return s.ask(ctx, func() { _ = s.Store.RemoveRecord(ctx, name) })
}

// Detach implements [driver.Detacher].
func (s *store) Detach(ctx context.Context, c *driver.Claim) {
	if err := s.ask(ctx, func() { s.Store.Detach(ctx, c) }); err != nil {
		c.Answer = driver.Answer{Err: err}
	}
}

// Resume implements [driver.Detacher].
func (s *store) Resume(ctx context.Context, c *driver.Claim) {
	if err := s.ask(ctx, func() { s.Store.Resume(ctx, c) }); err != nil {
		c.Answer = driver.Answer{Err: err}
	}
}
