// Package optional lets packages once and leader use the optional interfaces of a Locker's
// store, which package lock does not export.
package optional

import (
	"context"
	"fmt"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/driver"
)

// engine is the Locker that lock.New returns.
type engine interface {
	UseRecord(ctx context.Context, op, name string, use func(context.Context, driver.Recorder) error) error
	WatchHolders(ctx context.Context, name string, changed func()) error
}

// UseRecord calls use with the store's Recorder, and classifies its error. It returns when ctx
// ends or after some seconds, even if use does not. It returns ErrUnsupported if the store
// keeps no records.
func UseRecord(ctx context.Context, l lock.Locker, op, name string, use func(context.Context, driver.Recorder) error) error {
	e, err := find(ctx, l)
	if err != nil {
		return fmt.Errorf("%s %.64q: %w", op, name, err)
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

// Publish returns the Option that sets [driver.Claim].Publish. It comes from another Option, not
// from a Locker, so that it works through any wrapper.
func Publish() lock.Option {
	return lock.NoRenew().(interface{ Publish() lock.Option }).Publish()
}

func find(ctx context.Context, l lock.Locker) (engine, error) {
	for l != nil && ctx != nil {
		if e, ok := l.(engine); ok {
			return e, nil
		}
		u, ok := l.(interface{ Unwrap() lock.Locker })
		if !ok {
			return nil, fmt.Errorf("%w: %T has no Unwrap method", lock.ErrUnsupported, l)
		}
		l = u.Unwrap()
	}
	return nil, fmt.Errorf("%w: nil Context or Locker", lock.ErrInvalid)
}
