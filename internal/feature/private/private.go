// Package private gives once, leader, config, a move and the command what package lock does not
// export: the insides of a Locker, and a few operations on Handles.
package private

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/engine/bridge"
	"github.com/interlock-go/lock/internal/engine/settings"
)

// unexported has the private functions of package lock that need its types.
var unexported = bridge.Private.(interface { //nolint:interfacebloat // a list of functions, with one implementation
	NotOpen(l lock.Locker) error
	Innermost(l lock.Locker) (lock.Locker, error)
	LoggerOf(l lock.Locker) *slog.Logger
	UntilClose(l lock.Locker) context.Context
	PartsOf(l lock.Locker) (*Parts, error)
	IsOwnerHidden(h *lock.Handle) bool
	SkipMinHold(hs lock.Handles)
	StartMaxHold(hs lock.Handles)
	Hold(ctx context.Context, h *lock.Handle, fn func(context.Context, *lock.Handle) error) error
	ReleaseAt(ctx context.Context, h *lock.Handle, end driver.Instant) (time.Duration, error)
	OptionsOf(url string, opts []lock.SetupOption) ([]lock.SetupOption, error)
	OpenOrRetry(ctx context.Context, backend string, opts []lock.SetupOption, open func(context.Context) (lock.Locker, error)) (lock.Locker, error)
})

// Parts are the insides of a Locker.
type Parts = bridge.Parts

// PartsOf returns the insides of the Locker under l and its wrappers. It fails if the store is not
// open, or a wrapper has no Unwrap method.
func PartsOf(l lock.Locker) (*Parts, error) { return unexported.PartsOf(l) }

// Innermost returns l without its wrappers.
func Innermost(l lock.Locker) (lock.Locker, error) { return unexported.Innermost(l) }

// OptionsOf is the part of [lock.Open] that needs no connection. It returns the options of the URL,
// followed by opts.
func OptionsOf(url string, opts []lock.SetupOption) ([]lock.SetupOption, error) {
	return unexported.OptionsOf(url, opts)
}

// OpenOrRetry returns the result of open, unless the store is unavailable or slow. Then it returns a
// Locker that repeats open in the background. backend is the Guarantees.Backend to expect, and opts
// are those that open applies.
func OpenOrRetry(ctx context.Context, backend string, opts []lock.SetupOption, open func(context.Context) (lock.Locker, error)) (lock.Locker, error) {
	return unexported.OpenOrRetry(ctx, backend, opts, open)
}

// UseRecord calls use with the store's Recorder, and classifies its error. It returns when ctx
// ends or after some seconds, even if use does not. It returns ErrUnsupported if the store
// keeps no records.
func UseRecord(ctx context.Context, l lock.Locker, op, name string, use func(context.Context, driver.Recorder) error) error {
	e, err := find(ctx, l)
	if err != nil {
		return fmt.Errorf("%s %.64q: %w", op, name, cmp.Or(settings.CheckName(name), err))
	}
	return e.UseRecord(ctx, op, name, use)
}

// Watch is [driver.Watcher].Watch, and always returns an error: ErrUnsupported if the store
// reports no changes, and ErrClosed after Close.
func Watch(ctx context.Context, l lock.Locker, name string, changed func()) error {
	e, err := find(ctx, l)
	if err != nil {
		return fmt.Errorf("watch %.64q: %w", name, err)
	}
	return e.WatchHolders(ctx, name, changed)
}

// NotOpen returns why the store of l is not open yet, or nil. After nil, the Guarantees of l are final.
func NotOpen(l lock.Locker) error { return unexported.NotOpen(l) }

func find(ctx context.Context, l lock.Locker) (*Parts, error) {
	if ctx == nil {
		return nil, fmt.Errorf("%w: nil Context", lock.ErrInvalid)
	}
	return PartsOf(l)
}

// SkipMinHold makes Release free locks at once, since no work ran under them.
func SkipMinHold(hs lock.Handles) { unexported.SkipMinHold(hs) }

// StartMaxHold starts the time of [lock.MaxHold].
func StartMaxHold(hs lock.Handles) { unexported.StartMaxHold(hs) }

// LoggerOf returns the [lock.Logger] of l, or nil.
func LoggerOf(l lock.Locker) *slog.Logger { return unexported.LoggerOf(l) }

// UntilClose returns a Context that ends when the Close of l begins, even if its store is not open yet.
// It never ends if a wrapper has no Unwrap method.
func UntilClose(l lock.Locker) context.Context { return unexported.UntilClose(l) }

// IsOwnerHidden reports whether h is a leader's lock whose owner the store could not publish.
func IsOwnerHidden(h *lock.Handle) bool { return unexported.IsOwnerHidden(h) }

// Hold is [lock.Do] for a lock that is held already.
func Hold(ctx context.Context, h *lock.Handle, fn func(context.Context, *lock.Handle) error) error {
	return unexported.Hold(ctx, h, fn)
}

// ReleaseAt is Release with a MinHold until end. It returns how long that needs this process. h must
// have been taken with an option.
func ReleaseAt(ctx context.Context, h *lock.Handle, end driver.Instant) (needed time.Duration, err error) {
	return unexported.ReleaseAt(ctx, h, end)
}

// IsMisuse reports whether err blames the arguments or the choice of store, not the store's state.
func IsMisuse(err error) bool {
	return errors.Is(err, lock.ErrInvalid) || errors.Is(err, lock.ErrUnsupported) || errors.Is(err, lock.ErrNoToken)
}
