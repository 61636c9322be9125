// Package storelog chooses the logger of a store that logs by itself. A store is opened before its
// Locker exists, so the Locker's Logger travels in the ctx.
package storelog

import (
	"cmp"
	"context"
	"log/slog"
)

type key struct{}

// With adds the Locker's Logger, unless that is nil, to the ctx that opens a store.
func With(ctx context.Context, log *slog.Logger) context.Context {
	if log == nil {
		return ctx
	}
	return context.WithValue(ctx, key{}, log)
}

// Choose returns the store's own logger, or else the Locker's, or else slog.Default().
func Choose(ctx context.Context, own *slog.Logger) *slog.Logger {
	ofLocker, _ := ctx.Value(key{}).(*slog.Logger)
	return cmp.Or(own, ofLocker, slog.Default())
}
