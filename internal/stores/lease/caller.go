package lease

import (
	"context"
	"fmt"
	"iter"
	"sync"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/await"
)

// Inspect, List, Revoke, tickets and the records of jobs get a user's ctx. Clients close a
// connection whose ctx ends, and renewals may be unable to get another. So the caller leaves, and
// its request goes on.

const (
	callerGrace = 3 * time.Second // how long a request may outlive its caller
	maxCallers  = 64
)

// request makes one call of the backend for a batch that has u.
func (s *Store) request[T any](ctx context.Context, u *update, call func(context.Context) (T, error)) (result T, err error) {
	if !u.hasUserContext {
		return call(ctx)
	}
	s.shield(ctx, func(ctx context.Context) iter.Seq2[T, error] {
		return func(yield func(T, error) bool) { yield(call(ctx)) }
	})(func(value T, failure error) bool {
		result, err = value, failure
		return false
	})
	return result, err
}

// shield yields the results of call until ctx ends. Only maxCallers calls wait for their first
// result, so that renewals do not queue behind many, and those of callers who have left do not pile up.
func (s *Store) shield[T any](ctx context.Context, call func(context.Context) iter.Seq2[T, error]) iter.Seq2[T, error] {
	type result struct {
		value T
		err   error
	}
	return func(yield func(T, error) bool) {
		ctx, leave := context.WithCancel(ctx)
		defer leave()
		results := make(chan result)
		go s.outlive(ctx, func(longer context.Context, answered func()) {
			for value, err := range call(longer) {
				answered()
				select {
				case results <- result{value, err}:
				case <-ctx.Done():
					return
				}
			}
			close(results)
		})
		for {
			select {
			case r, ok := <-results:
				if !ok || !yield(r.value, r.err) {
					return
				}
			case <-ctx.Done():
				var none T
				yield(none, fmt.Errorf("%w: %w", driver.ErrUnavailable, ctx.Err()))
				return
			}
		}
	}
}

// outlive waits for a slot of s.callers, and calls f unless ctx has ended by then. The context of f
// ends up to callerGrace after ctx. f may free the slot early.
func (s *Store) outlive(ctx context.Context, f func(longer context.Context, free func())) {
	select {
	case s.callers <- struct{}{}:
	case <-ctx.Done():
		return
	}
	free := sync.OnceFunc(func() { <-s.callers })
	defer free()
	if ctx.Err() != nil {
		return
	}
	longer, cancel := await.OutliveBy(ctx, callerGrace)
	defer cancel()
	defer context.AfterFunc(s.life, cancel)()
	if deadline, ok := ctx.Deadline(); ok {
		var stop context.CancelFunc
		longer, stop = context.WithTimeout(longer, max(time.Until(deadline), callerGrace))
		defer stop()
	}
	f(longer, free)
}
