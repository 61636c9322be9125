// Package await lets a caller stop waiting while its work goes on: a function that may ignore its
// context, such as a user's callback or client, or a request that must not be cut off, which would close
// its connection or leave its outcome unknown.
package await

import "context"

// Call returns the result of f, or ctx's error if ctx ends first. f goes on in that case, and
// if it then succeeds, discard gets the result. discard may be nil. If ctx has ended
// already, f is not called.
func Call[T any](ctx context.Context, f func() (T, error), discard func(T)) (T, error) {
	type result struct {
		value T
		err   error
	}
	var none T
	if err := ctx.Err(); err != nil {
		return none, err
	}
	done := make(chan result) // unbuffered, so that exactly one side owns the result
	go func() {
		value, err := f()
		select {
		case done <- result{value, err}:
		case <-ctx.Done():
			if err == nil && discard != nil {
				discard(value)
			}
		}
	}()
	select {
	case r := <-done:
		return r.value, r.err
	case <-ctx.Done():
		return none, ctx.Err()
	}
}

// Err is Call for a function without a result.
func Err(ctx context.Context, f func() error) error {
	_, err := Call(ctx, func() (struct{}, error) { return struct{}{}, f() }, nil)
	return err
}
