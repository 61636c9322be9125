package driver

import (
	"context"
	"fmt"
	"iter"
	"time"
)

// Inspector is a [Store] that can tell who has its locks, and take one away. Its methods
// serve people, while other calls are under way. Inspect and List must change nothing,
// wake nobody and send no request that is heavy for the server. ctx is a user's: obey it.
type Inspector interface {
	// Inspect returns the holders of the lock, and after them its waiters in their order.
	// It returns none if the lock is free.
	Inspect(ctx context.Context, name string) ([]Entry, error)

	// List yields the holders of all locks whose names begin with prefix, in any order,
	// but no waiters. It ends after an error.
	List(ctx context.Context, prefix string) iter.Seq2[Entry, error]

	// Revoke takes the lock away from the holder e, and from no other: if e no longer has
	// it, Revoke returns ErrTaken. From then on every Renew of e's claim answers Gone with
	// ErrRevoked. The entry stays at the store and keeps others out until its Free or the
	// end of its time, because the holder does not know yet. An entry that was released,
	// and only stays because of Claim.Keep, is removed.
	Revoke(ctx context.Context, e Entry) error
}

// ErrRevoked says that [Inspector].Revoke took the lock away. The entry stays at the store
// until Free, since work may still run under the lock. errors.Is finds ErrTaken in it.
var ErrRevoked = fmt.Errorf("%w: lock revoked", ErrTaken)

// Entry is a claim as others see it at the store: a holder or a waiter.
type Entry struct {
	Name   string
	ID     string        // unique among all claims that ever had the name; for the store's own use
	Owner  string        // its label, by default host:pid; "" if the store does not know it
	Client string        // the client's address as the store sees it, if known
	Waits  bool          // it does not have the lock yet
	Token  int64         // as in lock.Token, which this package cannot import; 0: none, or not known
	Since  time.Time     // when it first asked for the lock, by its host's clock; zero if not known. A holder may have got the lock later
	Left   time.Duration // of a holder: when the lock ends unless it is renewed; 0 if not known, or if no clock ends it
	Lost   bool          // the lock was taken away. Its holder learns that with the next renewal; others are kept out until then

	// HeldFor is how long a holder has had the lock, without its wait, or 0 if that is not known.
	// Use the server's clock if it has one.
	HeldFor time.Duration

	// Detachable says that the lock was taken for a ticket, so it may last although the
	// process in Owner has ended. Package lock sets it.
	Detachable bool
}
