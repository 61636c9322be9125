package lock

import (
	"context"
	"fmt"
	"time"

	"github.com/interlock-go/lock/driver"
)

// findOptional finds the optional interfaces of the store. A feature needs both its interface
// and its flag: a wrapper of a store may pass on the Traits, but not the methods.
func (l *locker) findOptional() {
	g := &l.traits.Guarantees
	l.recorder, g.Records = optional[driver.Recorder](l.store, g.Records)
	l.detacher, g.Detach = optional[driver.Detacher](l.store, g.Detach && l.clocked)
	l.watcher, g.Watch = optional[driver.Watcher](l.store, g.Watch)
}

func optional[T any](s driver.Store, promised bool) (feature T, ok bool) {
	if promised {
		feature, ok = s.(T)
	}
	return feature, ok
}

// unwrap returns the Locker under all wrappers of l, which may be nil. It is a *lazyLocker only
// if the store is not open yet.
func unwrap(l Locker) Locker {
	for !isNil(l) {
		if lazy, ok := l.(*lazyLocker); ok {
			if opened := lazy.state.Load().opened; opened != nil {
				return opened
			}
		}
		u, ok := l.(interface{ Unwrap() Locker })
		if !ok {
			return l
		}
		l = u.Unwrap()
	}
	return nil
}

// innermost returns the Locker that New made under l and its wrappers.
func innermost(l Locker) (*locker, error) {
	switch l := unwrap(l).(type) {
	case *locker:
		return l, nil
	case *lazyLocker:
		return l.current()
	case nil:
		return nil, fmt.Errorf("%w: nil Locker", ErrInvalid)
	default:
		return nil, fmt.Errorf("%w: %T has no Unwrap method", ErrUnsupported, l)
	}
}

// unsupported says that the store lacks a feature, and names the URL that has it on the same
// server, if there is one.
func unsupported(g Guarantees, what string) error {
	if g.Backend == "postgres" || g.Backend == "mysql" {
		what += ": use a table, with " + g.Backend + "+table://"
	}
	return fmt.Errorf("%w: %s %s", ErrUnsupported, g.Backend, what)
}

// The exported methods below are not part of Locker. Packages once and leader reach them
// through internal/engine/optional.

// Innermost is innermost.
func (option) Innermost(l Locker) (Locker, error) { return innermost(l) }

// NotOpen is notOpen.
func (option) NotOpen(l Locker) error { return notOpen(l) }

// CheckName is checkName.
func (option) CheckName(name string) error { return checkName(name) }

// TokenIfAny returns the Option that is WithToken on a store that has tokens.
func (option) TokenIfAny() Option {
	return option(func(s *settings) error { s.tokenIfAny = true; return nil })
}

// GraceIfExpiring returns the Option that is Grace on a store whose locks expire.
func (option) GraceIfExpiring(d time.Duration) Option {
	return option(func(s *settings) error { s.graceIfExpiring = d; return nil })
}

// Publish returns the Option that sets driver.Claim.Publish.
func (option) Publish() Option { return publish }

var publish = option(func(s *settings) error {
	s.publish = true
	return nil
})

// UseRecord calls use with the store's Recorder. op is for errors. It works during Close, for
// as long as a function of Do may still run.
func (l *locker) UseRecord(ctx context.Context, op, name string, use func(context.Context, driver.Recorder) error) error {
	err := checkName(name)
	switch {
	case err != nil:
	case l.recorder == nil:
		err = unsupported(l.traits.Guarantees, "cannot keep a record of success")
	case l.life.Err() != nil:
		err = ErrClosed
	default:
		err = l.asideUntil(ctx, l.life, func(ctx context.Context) error { return use(ctx, l.recorder) })
	}
	return l.wrap(op, name, err)
}

// WatchHolders is [driver.Watcher].Watch. It also ends with Close.
func (l *locker) WatchHolders(ctx context.Context, name string, changed func()) error {
	switch err := checkName(name); {
	case err != nil:
		return l.wrap("watch", name, err)
	case l.watcher == nil:
		return l.wrap("watch", name, fmt.Errorf("%w: %s does not report changes", ErrUnsupported, l.traits.Backend))
	case l.isClosing():
		return l.wrap("watch", name, ErrClosed)
	}
	watching, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(l.open, cancel)()
	err := l.watcher.Watch(watching, name, changed)
	switch {
	case ctx.Err() != nil:
		err = ctxError(ctx)
	case l.isClosing():
		err = ErrClosed
	case err == nil:
		err = errNoAnswer
	default:
		err = plain(err)
	}
	return l.wrap("watch", name, err)
}
