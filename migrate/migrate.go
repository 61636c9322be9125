// Package migrate moves a live service from one store of locks to another.
//
// During the move [Both] holds each lock on both stores. So it excludes holders that know
// only the old store, and holders that know only the new one. A service with fencing
// moves in four steps. Roll out each one everywhere before the next:
//
//	old
//	Both(old, new)               // tokens are the old store's
//	Both(new, old, TokenBase(n)) // tokens are the new store's, plus n, which exceeds the old store's
//	new, TokenBase(n)
package migrate

import "github.com/interlock-go/lock"

// Both returns a Locker that holds each lock on two stores. Tokens come only from the first
// argument.
//
// The two locks are always taken in the order of the stores' names, not of the arguments,
// so that instances in different steps cannot deadlock. For two stores of the same kind
// there is no such order. Then a caller that waits for the second lock releases the first
// one from time to time, and waiters are served in no order.
//
// Give the options of your locks, such as TTL and MinHold, to Both, which does not take them
// from the two Lockers. Leave MinHold out of theirs: it would also keep a lock that Both took
// in vain, because the second one was held.
//
// Shared locks, semaphores, Inspect, List and Break work if both stores support them. Slot
// numbers come from the first argument: while instances use both orders, the limit of a
// semaphore holds, but two holders may have the same number.
//
// Package once keeps its records on both stores, or on the one that can, and the later record
// counts. Let every job succeed once before you drop the old store. A lock cannot be detached.
//
// Handles always have a deadline. But if one of the stores does not free a dead holder's
// lock after a time (see Guarantees.Ends), the name stays locked there.
//
// The Lockers must use different stores: on the same store, the second lock of a name would
// wait for the first forever. A lock that either store loses is lost. While either store is
// down, no lock is granted.
//
// Close of the returned Locker releases its locks, and leaves the other two open. It waits
// until MinHold is over. Close the other two only when no function of Do runs under its locks
// any more: they free the locks at once.
//
// Both returns ErrInvalid if a Locker is nil, both are the same, or no TTL suits both
// stores.
func Both(tokens, other lock.Locker, opts ...lock.SetupOption) (lock.Locker, error) {
	return lock.Both(tokens, other, opts...) //nolint:staticcheck // package lock cannot import this one, so it has the implementation
}
