// Package idsonly marks a call of Inspect that only counts the holders of a lock, as each process
// of leader.Spread does every second. The mark is in the Context, so it passes wrappers of a store,
// and a store may ignore it.
//
// A store may then leave out waiters, holders that are not Lockers, and all fields but ID and Waits.
// An ID must last as long as its holder, but need not be the one for Revoke. The call should need
// no request for each holder, and no connection beside those that hold locks.
package idsonly

import "context"

type key struct{}

// With returns ctx with the mark.
func With(ctx context.Context) context.Context { return context.WithValue(ctx, key{}, true) }

// Is reports whether ctx has the mark.
func Is(ctx context.Context) bool { return ctx.Value(key{}) != nil }
