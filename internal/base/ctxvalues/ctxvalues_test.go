package ctxvalues

import (
	"context"
	"testing"
)

type key int

// anyKey has the value 1 for every key.
type anyKey struct{ context.Context }

func (anyKey) Value(any) any { return 1 }

func TestSource_Detached_HasOnlyWhatWasRead(t *testing.T) {
	ctx := With(t.Context(), anyKey{t.Context()})
	_ = ctx.Value(key(1))
	ctx.Source.Detach()
	if read, unread := ctx.Value(key(1)), ctx.Value(key(2)); read != 1 || unread != nil {
		t.Errorf("got %v and %v, want 1 and nil", read, unread)
	}
}

func TestValue_OddKeys_AreReadAndNotKept(t *testing.T) {
	var keys Keys
	for _, ctx := range []context.Context{With(t.Context(), anyKey{t.Context()}), NewSnapshot(anyKey{t.Context()}, &keys)} {
		for i := range 2 * maxKeys {
			if ctx.Value([]int{i}) != 1 || ctx.Value(key(i)) != 1 {
				t.Errorf("%T misses value %d", ctx, i)
			}
		}
	}
	if n := len(keys.list()); n != maxKeys {
		t.Errorf("%d keys are kept, want %d", n, maxKeys)
	}
}
