// Package optional lets packages once and leader use the optional interfaces of a Locker's
// store, which package lock does not export.
package optional

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
)

// engine is the Locker that lock.New returns.
type engine interface {
	UseRecord(ctx context.Context, op, name string, use func(context.Context, driver.Recorder) error) error
	WatchHolders(ctx context.Context, name string, changed func()) error
}

// unexported has the functions of package lock that need no Locker. Every Option has them as methods.
var unexported = lock.NoRenew().(interface {
	Publish() lock.Option
	TokenIfAny() lock.Option
	GraceIfExpiring(d time.Duration) lock.Option
	CheckName(name string) error
	NotOpen(l lock.Locker) error
	Innermost(l lock.Locker) (lock.Locker, error)
})

// UseRecord calls use with the store's Recorder, and classifies its error. It returns when ctx
// ends or after some seconds, even if use does not. It returns ErrUnsupported if the store
// keeps no records.
func UseRecord(ctx context.Context, l lock.Locker, op, name string, use func(context.Context, driver.Recorder) error) error {
	e, err := find(ctx, l)
	if err != nil {
		return fmt.Errorf("%s %.64q: %w", op, name, cmp.Or(unexported.CheckName(name), err))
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

// Publish returns the Option that sets [driver.Claim].Publish.
func Publish() lock.Option { return unexported.Publish() }

// TokenIfAny is [lock.WithToken] for one acquisition, if the store has tokens.
func TokenIfAny() lock.Option { return unexported.TokenIfAny() }

// GraceIfExpiring is [lock.Grace] for one acquisition, if the store's locks expire. d must be positive.
func GraceIfExpiring(d time.Duration) lock.Option { return unexported.GraceIfExpiring(d) }

// NotOpen returns why the store of l is not open yet, or nil. After nil, the Guarantees of l are final.
func NotOpen(l lock.Locker) error { return unexported.NotOpen(l) }

func find(ctx context.Context, l lock.Locker) (engine, error) {
	if ctx == nil {
		return nil, fmt.Errorf("%w: nil Context", lock.ErrInvalid)
	}
	l, err := unexported.Innermost(l)
	if err != nil {
		return nil, err
	}
	return l.(engine), nil
}
