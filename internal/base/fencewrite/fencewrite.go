// Package fencewrite has the rules by which every fence sends a write.
package fencewrite

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/interlock-go/lock/internal/base/await"
)

// ErrUnconfirmed is fence.ErrUnconfirmed.
var ErrUnconfirmed = errors.New("write unconfirmed, outcome unknown")

// SeveralTokensKey finds true in a Context whose innermost locks were taken together, and have tokens.
// No single token can then be taken from it.
type SeveralTokensKey struct{}

// Outlast returns a Context that ends 5 s after ctx. Send a write with it. If a write ended
// with the lock, its holder would not learn whether it was carried out.
func Outlast(ctx context.Context) (context.Context, context.CancelFunc) {
	return await.OutliveBy(ctx, 5*time.Second)
}

// Unconfirmed wraps the error of a write to which no answer came.
func Unconfirmed(resource string, err error) error {
	if errors.Is(err, context.Canceled) { // which callers take for a write that was prevented
		return fmt.Errorf("fence %q: %w: %v", resource, ErrUnconfirmed, err)
	}
	return fmt.Errorf("fence %q: %w: %w", resource, ErrUnconfirmed, err)
}

// EndedByWrite wraps the error of a write whose transaction the user's function has ended. It
// matches ErrUnconfirmed, because drivers do not tell whether that function committed.
func EndedByWrite(resource string, err error) error {
	return fmt.Errorf("fence %q: %w: %w", resource, endedByWriteError{}, err)
}

type endedByWriteError struct{}

func (endedByWriteError) Error() string {
	return "the function has ended the transaction with Commit, Rollback or a statement, so it may have written: remove that call, even a deferred one, because Write ends the transaction itself"
}

func (endedByWriteError) Unwrap() error { return ErrUnconfirmed }
