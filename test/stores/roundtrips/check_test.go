package roundtrips

import (
	"context"

	"github.com/interlock-go/lock"
)

// These calls have their own file, so that the others compile with a release that lacks them.
func init() {
	calls = append(calls,
		call{name: "Check", applies: isPlainOrRead, run: func(ctx context.Context, h *held) error { return lock.Check(ctx, h.locker) }},
		call{name: "Confirm", applies: isPlainOrRead, within: doAll, run: func(ctx context.Context, _ *held) error { return lock.Confirm(ctx) }},
	)
}

// doAll calls fn while the measured Locker holds as many locks as the load, of the same kind.
func doAll(ctx context.Context, h *held, fn func(context.Context)) error {
	names := make([]string, len(h.names))
	for i, name := range h.names {
		names[i] = "own/" + name
	}
	return lock.DoAll(ctx, h.locker, names, func(ctx context.Context, _ lock.Handles) error {
		fn(ctx)
		return nil
	}, h.load.option)
}
