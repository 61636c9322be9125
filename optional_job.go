package lock

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/interlock-go/lock/driver"
)

// Scheduled jobs reach these methods through internal/engine/optional, which describes them.

func (option) Invalid(why string) Option {
	return option(func(*settings) error { return fmt.Errorf("%w: %s", ErrInvalid, why) })
}

func (option) NoMinHold() Option {
	return option(func(s *settings) error { s.minHold = 0; return nil })
}

func (option) SkipMinHold(hs Handles) {
	for _, h := range hs {
		h.unused.Store(true)
	}
}

func (option) DeferMaxHold() Option {
	return option(func(s *settings) error { s.deferMaxHold = true; return nil })
}

func (option) StartMaxHold(hs Handles) {
	now := driver.Now()
	for _, h := range hs {
		h.mu.Lock()
		if h.maxHold > 0 {
			h.limit = now.Add(h.maxHold)
			h.plan(now)
		}
		h.mu.Unlock()
	}
}

func (option) MaxWaitOf(opts []Option) time.Duration { return maxWaitOf(opts) }

func (option) LoggerOf(l Locker) *slog.Logger {
	l = unwrap(l)
	if lazy, ok := l.(*lazyLocker); ok {
		l = lazy.front
	}
	if l, ok := l.(*locker); ok && l.setup.log != noLogger {
		return l.setup.log
	}
	return nil
}

func (option) Hold(ctx context.Context, h *Handle, fn func(context.Context, *Handle) error) error {
	return h.do(ctx, fn)
}
