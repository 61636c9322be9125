package lock

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"time"

	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/base/await"
	"github.com/interlock-go/lock/internal/base/ulid"
)

// Entry describes a holder of a lock, or a waiter, as the store sees it. See Inspect.
type Entry = driver.Entry

// Inspect returns the holders of a lock, and after them its waiters in their order. It
// returns none if the lock is free. It disturbs nobody. Its answer may be out of date at
// once: to find out whether you can have a lock, take it.
//
// It returns ErrUnsupported if the store cannot tell. l may be a wrapper with a method
// Unwrap() Locker.
func Inspect(ctx context.Context, l Locker, name string) ([]Entry, error) {
	o, s, err := inspector(ctx, l)
	if err != nil {
		return nil, fmt.Errorf("inspect %.64q: %w", name, err)
	}
	if err = checkName(name); err != nil {
		return nil, o.wrap("inspect", name, err)
	}
	var all []Entry
	err = o.aside(ctx, func(ctx context.Context) (err error) {
		all, err = s.Inspect(ctx, name)
		return err
	})
	if err != nil {
		return nil, o.wrap("inspect", name, err)
	}
	for i := range all {
		o.complete(&all[i])
	}
	return all, nil
}

// List yields the holders of all locks whose names begin with prefix, in any order, but
// no waiters. Locks that are taken or freed meanwhile may be missing. It ends after an
// error; its errors are those of Inspect.
func List(ctx context.Context, l Locker, prefix string) iter.Seq2[Entry, error] {
	return func(yield func(Entry, error) bool) {
		o, s, err := inspector(ctx, l)
		if err != nil {
			yield(Entry{}, fmt.Errorf("list %.64q: %w", prefix, err))
			return
		}
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		defer context.AfterFunc(o.open, cancel)()
		for e, err := range s.List(ctx, prefix) {
			if o.isClosing() {
				err = ErrClosed
			}
			if err != nil {
				yield(Entry{}, o.wrap("list", prefix, plain(err)))
				return
			}
			if o.complete(&e); !isResumeLock(e.Name) && !yield(e, nil) {
				return
			}
		}
	}
}

// Break takes a lock away from the holder e, which Inspect or List returned. It never
// takes it from a later holder: if e no longer has the lock, Break returns ErrReleased.
//
// The holder learns of it first: its next renewal, within a third of its TTL, ends its
// Context with a [*LostError] that has CauseTaken. Others get the lock when the holder
// releases it, or after Entry.Left at the latest. So there is no need to break the lock
// of a dead holder: it ends by itself just as soon. A released lock that only MinHold
// keeps is freed. Some stores end the holder's session instead: see their pages.
//
// A detached lock is freed at once, and its ticket becomes stale. But if a process has resumed
// it, that is the holder. If that process is dead, call Break again after its TTL.
func Break(ctx context.Context, l Locker, e Entry) error {
	o, s, err := inspector(ctx, l)
	if err != nil {
		return fmt.Errorf("break %.64q: %w", e.Name, err)
	}
	if e.ID == "" || e.Waits {
		err = fmt.Errorf("%w: Entry is not a holder", ErrInvalid)
	} else if err = checkName(e.Name); err == nil {
		err = o.aside(ctx, func(ctx context.Context) error { return s.Revoke(ctx, e) })
	}
	if o.detacher != nil && isDetachable(e.ID) && (err == nil || e.Lost && errors.Is(err, driver.ErrTaken)) {
		err = o.freeRevoked(ctx, e)
	}
	if errors.Is(err, driver.ErrTaken) {
		err = fmt.Errorf("%w: no longer held by that holder", ErrReleased)
	}
	return o.wrap("break", e.Name, err)
}

// inspector returns the Locker and the store under l and its wrappers.
func inspector(ctx context.Context, l Locker) (*locker, driver.Inspector, error) {
	if ctx == nil {
		return nil, nil, fmt.Errorf("%w: nil Context", ErrInvalid)
	}
	o, err := innermost(l)
	if err != nil {
		return nil, nil, err
	}
	s, ok := o.store.(driver.Inspector)
	switch {
	case o.isClosing():
		return nil, nil, ErrClosed
	case !ok:
		return nil, nil, fmt.Errorf("%w: %s does not support inspection", ErrUnsupported, o.traits.Backend)
	}
	return o, s, nil
}

// aside calls ask apart from all other calls to the store. It returns when ctx ends, even
// if ask does not.
func (l *locker) aside(ctx context.Context, ask func(context.Context) error) error {
	return l.asideUntil(ctx, l.open, ask)
}

// asideUntil is aside for a call that ends with limit, which is l.open or l.life.
func (l *locker) asideUntil(ctx, limit context.Context, ask func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, 3*patience)
	defer cancel()
	defer context.AfterFunc(limit, cancel)()
	err := await.Err(ctx, func() error { return ask(ctx) })
	switch {
	case err == nil || errors.Is(err, driver.ErrTaken):
		return err
	case ctx.Err() == nil || !isCtxError(err):
		return plain(err)
	case limit.Err() != nil:
		return ErrClosed
	}
	return fmt.Errorf("%w: %w", ctxError(ctx), errNoAnswer)
}

// complete gives e the token that its holder has, and the time in the claim's ID, unless the
// store knows better.
func (l *locker) complete(e *Entry) {
	e.Detachable = e.Detachable || isDetachable(e.ID)
	if e.Token > 0 {
		e.Token += int64(l.setup.tokenBase)
	}
	if e.Since.IsZero() {
		if at := ulid.Time(e.ID); time.Until(at) < time.Hour { // else the ID is not one of ours
			e.Since = at
		}
	}
}
