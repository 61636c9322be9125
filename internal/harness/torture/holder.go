package torture

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// StartHolder starts a process that holds the lock name until kill crashes it.
func StartHolder(ctx context.Context, url, name string, ttl time.Duration) (kill func() error, err error) {
	got := make(chan string, 1)
	p, err := start(func(e event) {
		if e.Kind == "got" {
			got <- e.Err
		}
	})
	if err != nil {
		return nil, err
	}
	_ = p.Tell(part{URL: url, Lockers: 1, Callers: 1, Prefix: name, TTL: ttl, Only: victim}) // fails only if it has ended
	select {
	case text := <-got:
		if text == "" {
			return func() error { p.Kill(); return nil }, nil
		}
		err = errors.New(text)
	case <-p.Ended():
		err = errors.New(p.Why())
	case <-ctx.Done():
		err = context.Cause(ctx)
	}
	p.Kill()
	return nil, fmt.Errorf("start a holder: %w", err)
}
