package torture

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/interlock-go/lock"
)

// left finds what the clients have left at the store after the entries of killed clients
// have run out. Each lock must be free, and its queue empty.
func (s *storm) left(ctx context.Context, l lock.Locker) ([]Violation, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*s.history.recovery+10*time.Second)
	defer cancel()
	var names []string
	for _, a := range s.history.holds {
		if !slices.Contains(names, a.name) {
			names = append(names, a.name)
		}
	}
	var found []Violation
	for _, name := range names {
		h, err := l.Acquire(ctx, s.prefix+name, lock.TTL(s.TTL))
		if errors.Is(err, lock.ErrHeld) {
			found = append(found, Violation{What: fmt.Sprintf("lock %s is still held after all clients exited: %v", name, err)})
			continue
		} else if err != nil {
			return nil, err
		}
		if err := h.Release(ctx); err != nil {
			return nil, err
		}
		entries, err := gone(ctx, l, s.prefix+name)
		if len(entries) > 0 {
			found = append(found, Violation{What: fmt.Sprintf("lock %s has leaked entries: %+v", name, entries)})
		} else if err != nil && !errors.Is(err, lock.ErrUnsupported) {
			return nil, err
		}
	}
	return found, nil
}

// gone waits until a lock has neither holder nor waiter. If ctx ends first, it returns
// those that are left.
func gone(ctx context.Context, l lock.Locker, name string) ([]lock.Entry, error) {
	for {
		entries, err := lock.Inspect(ctx, l, name)
		if err != nil || len(entries) == 0 {
			return nil, err
		}
		select {
		case <-time.After(100 * time.Millisecond):
		case <-ctx.Done():
			return entries, nil
		}
	}
}
