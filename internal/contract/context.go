package contract

import (
	"cmp"
	"context"
	"log/slog"
	"time"
)

// These values travel in the Context because it passes through public constructors and through
// users' wrappers of a store.
type (
	lockerDefaultsKey struct{}
	loggerKey         struct{}
	readOnlyKey       struct{}
	idsOnlyKey        struct{}
	waitersKey        struct{}
)

// LockerDefaults are the default settings of the Locker for which a store is opened.
type LockerDefaults struct {
	TTL   time.Duration // 0 if the user set none
	Grace time.Duration
}

// WithLockerDefaults marks the ctx that opens a store for a Locker. The store may prepare the
// connection that locks with these defaults need.
func WithLockerDefaults(ctx context.Context, d LockerDefaults) context.Context {
	return context.WithValue(ctx, lockerDefaultsKey{}, d)
}

// LockerDefaultsFrom returns the value of [WithLockerDefaults], and whether ctx has one.
func LockerDefaultsFrom(ctx context.Context) (LockerDefaults, bool) {
	d, ok := ctx.Value(lockerDefaultsKey{}).(LockerDefaults)
	return d, ok
}

// WithLogger adds the Locker's Logger, unless that is nil, to the ctx that opens a store.
func WithLogger(ctx context.Context, log *slog.Logger) context.Context {
	if log == nil {
		return ctx
	}
	return context.WithValue(ctx, loggerKey{}, log)
}

// ChooseLogger returns the store's own logger, or else the Locker's, or else slog.Default().
func ChooseLogger(ctx context.Context, own *slog.Logger) *slog.Logger {
	ofLocker, _ := ctx.Value(loggerKey{}).(*slog.Logger)
	return cmp.Or(own, ofLocker, slog.Default())
}

// WithReadOnly marks the ctx of an Open whose store will only be inspected or checked.
// Such an Open writes nothing to the servers, and succeeds where they refuse writes.
func WithReadOnly(ctx context.Context) context.Context {
	return context.WithValue(ctx, readOnlyKey{}, true)
}

// IsReadOnly reports whether ctx comes from [WithReadOnly].
func IsReadOnly(ctx context.Context) bool { return ctx.Value(readOnlyKey{}) != nil }

// WithIDsOnly marks a call of Inspect that only counts the holders of a lock, as each process of
// leader.Spread does every second. A store may ignore the mark.
//
// A store may then leave out waiters, holders that are not Lockers, and all fields but ID and Waits.
// An ID must last as long as its holder, but need not be the one for Revoke. The call should need
// no request for each holder, and no connection beside those that hold locks.
func WithIDsOnly(ctx context.Context) context.Context {
	return context.WithValue(ctx, idsOnlyKey{}, true)
}

// IsIDsOnly reports whether ctx comes from [WithIDsOnly].
func IsIDsOnly(ctx context.Context) bool { return ctx.Value(idsOnlyKey{}) != nil }

// WithWaiters marks a call of List that should also yield the waiters that Inspect would return, in
// any order. A store may ignore the mark.
func WithWaiters(ctx context.Context) context.Context {
	return context.WithValue(ctx, waitersKey{}, true)
}

// WantsWaiters reports whether ctx comes from [WithWaiters].
func WantsWaiters(ctx context.Context) bool { return ctx.Value(waitersKey{}) != nil }
