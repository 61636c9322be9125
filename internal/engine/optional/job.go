package optional

import (
	"context"
	"log/slog"
	"time"

	"github.com/interlock-go/lock"
)

// jobs has the functions of package lock for scheduled jobs. See unexported.
var jobs = lock.NoRenew().(interface {
	Invalid(why string) lock.Option
	NoMinHold() lock.Option
	SkipMinHold(hs lock.Handles)
	DeferMaxHold() lock.Option
	StartMaxHold(hs lock.Handles)
	MaxWaitOf(opts []lock.Option) time.Duration
	LoggerOf(l lock.Locker) *slog.Logger
	Hold(ctx context.Context, h *lock.Handle, fn func(context.Context, *lock.Handle) error) error
})

// CheckName returns ErrInvalid unless name can be that of a lock.
func CheckName(name string) error { return unexported.CheckName(name) }

// Invalid returns an Option that every call refuses with ErrInvalid.
func Invalid(why string) lock.Option { return jobs.Invalid(why) }

// NoMinHold returns the Option that undoes an earlier [lock.MinHold].
func NoMinHold() lock.Option { return jobs.NoMinHold() }

// SkipMinHold makes Release free locks at once, since no work ran under them.
func SkipMinHold(hs lock.Handles) { jobs.SkipMinHold(hs) }

// DeferMaxHold returns the Option with which [lock.MaxHold] counts from StartMaxHold.
func DeferMaxHold() lock.Option { return jobs.DeferMaxHold() }

// StartMaxHold starts the time of [lock.MaxHold].
func StartMaxHold(hs lock.Handles) { jobs.StartMaxHold(hs) }

// MaxWaitOf returns the [lock.MaxWait] in opts, or 0.
func MaxWaitOf(opts []lock.Option) time.Duration { return jobs.MaxWaitOf(opts) }

// LoggerOf returns the [lock.Logger] of l, or nil.
func LoggerOf(l lock.Locker) *slog.Logger { return jobs.LoggerOf(l) }

// Hold is [lock.Do] for a lock that is held already.
func Hold(ctx context.Context, h *lock.Handle, fn func(context.Context, *lock.Handle) error) error {
	return jobs.Hold(ctx, h, fn)
}
