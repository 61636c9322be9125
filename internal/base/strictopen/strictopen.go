// Package strictopen marks the ctx of an Open whose caller retries ErrUnavailable, and so must
// learn of a refused login as ErrRefused. Without the mark, a few stores report some refusals as
// an outage, or only at the first lock, and programs may rely on that.
package strictopen

import "context"

type key struct{}

// With returns ctx with the mark.
func With(ctx context.Context) context.Context { return context.WithValue(ctx, key{}, true) }

// Is reports whether ctx has the mark.
func Is(ctx context.Context) bool { return ctx.Value(key{}) != nil }
