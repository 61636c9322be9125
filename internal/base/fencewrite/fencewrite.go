// Package fencewrite has the rules by which every fence sends a write.
package fencewrite

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/interlock-go/lock/internal/base/outlive"
)

// ErrUnconfirmed is fence.ErrUnconfirmed.
var ErrUnconfirmed = errors.New("write unconfirmed, outcome unknown")

// Outlast returns a Context that ends 5 s after ctx. Send a write with it. If a write ended
// with the lock, its holder would not learn whether it was carried out.
func Outlast(ctx context.Context) (context.Context, context.CancelFunc) {
	return outlive.By(ctx, 5*time.Second)
}

// Unconfirmed wraps the error of a write to which no answer came.
func Unconfirmed(resource string, err error) error {
	if errors.Is(err, context.Canceled) { // which a fenced Do would take for a write that the lock's end prevented
		return fmt.Errorf("fence %q: %w: %v", resource, ErrUnconfirmed, err)
	}
	return fmt.Errorf("fence %q: %w: %w", resource, ErrUnconfirmed, err)
}
