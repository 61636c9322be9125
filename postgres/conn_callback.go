package postgres

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/base/await"
	"github.com/interlock-go/lock/internal/storekit/dialer"
)

// callbackTimeout limits the user's connect hooks.
const callbackTimeout = dialer.CallbackTimeout

// callBeforeConnect calls the user's hook, if there is one, and gives up if it hangs.
func callBeforeConnect(ctx context.Context, hook func(context.Context, *pgx.ConnConfig) error, c *pgx.ConnConfig) error {
	if hook == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, callbackTimeout)
	defer cancel()
	if err := await.Err(ctx, func() error { return hook(ctx, c) }); err != nil {
		return fmt.Errorf("%w: BeforeConnect: %w", lock.ErrUnavailable, err)
	}
	return nil
}
