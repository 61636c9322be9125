package expect

import (
	"context"
	"sync/atomic"
	"testing"
)

type requestKey struct{}

// Request calls handle with a Context in which RequestOf finds id. The test fails if its values
// are read after handle has returned, when a framework such as gin would have reused it.
func Request(parent context.Context, t testing.TB, id string, handle func(context.Context)) {
	ctx := &pooledContext{Context: context.WithValue(parent, requestKey{}, id), t: t, id: id}
	defer ctx.reused.Store(true)
	handle(ctx)
}

// RequestOf returns the id of the Request from which ctx has its values, or "".
func RequestOf(ctx context.Context) string {
	id, _ := ctx.Value(requestKey{}).(string)
	return id
}

type pooledContext struct {
	context.Context
	t      testing.TB
	id     string
	reused atomic.Bool
}

func (c *pooledContext) Value(key any) any {
	if c.reused.Load() {
		c.t.Errorf("%T was read from the Context of %s after its end", key, c.id)
	}
	return c.Context.Value(key)
}
