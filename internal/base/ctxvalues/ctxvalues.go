// Package ctxvalues gives work on other goroutines the values of its caller's Context, such as a
// trace's span. That Context must not be read after the call has returned: web frameworks such as
// gin reuse it for another request.
package ctxvalues

import (
	"context"
	"reflect"
	"sync"
)

// Source reads a caller's Context between Attach and Detach. Afterwards it has only the values that
// were read meanwhile. The zero Source has none.
type Source struct {
	mu     sync.Mutex
	caller context.Context
	read   entries
}

// Attach makes the values of caller available.
func (s *Source) Attach(caller context.Context) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.caller = caller
}

// Detach returns when the caller's Context is no longer used.
func (s *Source) Detach() { s.Attach(nil) } //nolint:staticcheck // nil stands for no caller

// Value is [context.Context].Value.
func (s *Source) Value(key any) any {
	s.mu.Lock()
	defer s.mu.Unlock()
	value, found := s.read.find(key)
	if found || s.caller == nil {
		return value
	}
	value = s.caller.Value(key)
	if value != nil && isComparable(key) {
		s.read = append(s.read, entry{key, value})
	}
	return value
}

// Context adds the values of a Source to another Context.
type Context struct {
	context.Context
	Source *Source
}

// Value implements [context.Context].
func (c Context) Value(key any) any {
	if v := c.Context.Value(key); v != nil { // package context finds its own Contexts this way
		return v
	}
	return c.Source.Value(key)
}

// With returns ctx with the values of caller. Call Source.Detach before caller's call returns.
func With(ctx, caller context.Context) Context {
	return Context{ctx, &Source{caller: caller}}
}

type entry struct{ key, value any }

type entries []entry

func (es entries) find(key any) (value any, found bool) {
	for _, e := range es {
		if e.key == key {
			return e.value, true
		}
	}
	return nil, false
}

func isComparable(key any) bool { return reflect.ValueOf(key).Comparable() }
