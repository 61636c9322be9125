package redisconn

import (
	"reflect"
	"sync/atomic"
	"unsafe"

	goredis "github.com/redis/go-redis/v9"
)

// go-redis exports neither a client's hooks, nor whether it is closed, nor the client behind an
// AutoPipeliner. This file reads them by reflection, checks every type on the way, and writes nothing.

// FailoverAddr is the Addr in the options of a Client that asks Sentinels.
const FailoverAddr = "FailoverClient"

// Unwrap returns the *Client, *ClusterClient, *Ring or *MultiDBClient that client is or embeds, or
// nil if it finds none.
func Unwrap(client goredis.Scripter) goredis.UniversalClient {
	return unwrap(reflect.ValueOf(client), 32)
}

func unwrap(v reflect.Value, depth int) goredis.UniversalClient {
	isNil := !v.IsValid() || v.Kind() == reflect.Pointer && v.IsNil()
	if isNil || depth == 0 {
		return nil
	}
	if v.CanAddr() {
		// TypeFor of these structs would have the compiler generate thousands of methods.
		switch p := v.Addr().UnsafePointer(); v.Addr().Type() {
		case reflect.TypeFor[*goredis.Client]():
			return (*goredis.Client)(p)
		case reflect.TypeFor[*goredis.ClusterClient]():
			return (*goredis.ClusterClient)(p)
		case reflect.TypeFor[*goredis.Ring]():
			return (*goredis.Ring)(p)
		case reflect.TypeFor[*goredis.MultiDBClient]():
			return (*goredis.MultiDBClient)(p)
		case reflect.TypeFor[*goredis.AutoPipeliner]():
			return unwrap(v.FieldByName("pipeliner"), depth-1)
		}
	}
	switch v.Kind() {
	case reflect.Pointer, reflect.Interface:
		return unwrap(v.Elem(), depth-1)
	case reflect.Struct:
		for i := range v.NumField() {
			if !v.Type().Field(i).Anonymous {
				continue
			}
			if client := unwrap(v.Field(i), depth-1); client != nil {
				return client
			}
		}
	}
	return nil
}

// IsClosed reports whether client is known to be closed. A command would tell too, but its hooks
// would see that.
func IsClosed(client *goredis.Client) bool {
	field, ok := reflect.TypeFor[goredis.Client]().FieldByName("apClosed")
	if !ok || field.Type != reflect.TypeFor[*atomic.Bool]() {
		return false
	}
	closed, err := reflect.ValueOf(client).Elem().FieldByIndexErr(field.Index)
	return err == nil && !closed.IsNil() && (*atomic.Bool)(closed.UnsafePointer()).Load()
}

// Hooks returns the hooks that were added to client. ok is false if this version of go-redis
// stores them differently.
func Hooks(client *goredis.Client) (hooks []goredis.Hook, ok bool) {
	if load := hookLoader(client); load != nil {
		return load(), true
	}
	return nil, false
}

// HookWarning returns what to tell the user at New if Hooks cannot read those of client, or "".
func HookWarning(client goredis.UniversalClient) string {
	if c, ok := client.(*goredis.Client); !ok || hookLoader(c) != nil {
		return ""
	}
	return "cannot read the client's hooks in go-redis " + goredis.Version() + ": upgrade Interlock, or use the go-redis version in its go.mod"
}

// MayHaveHooks reports whether client has hooks, or is of a type that does not show them.
func MayHaveHooks(client goredis.UniversalClient) bool {
	c, ok := client.(*goredis.Client)
	if !ok {
		return true
	}
	hooks, ok := Hooks(c)
	return !ok || len(hooks) > 0
}

// hookLoader returns a function that reads the current hooks of client, or nil. go-redis keeps
// them in an immutable struct behind an atomic.Pointer.
func hookLoader(client *goredis.Client) func() []goredis.Hook {
	stateField, ok := reflect.TypeFor[goredis.Client]().FieldByName("state")
	if !ok {
		return nil
	}
	state, err := reflect.ValueOf(client).Elem().FieldByIndexErr(stateField.Index)
	if err != nil || state.Kind() != reflect.Pointer || state.IsNil() {
		return nil
	}
	load, ok := state.Type().MethodByName("Load")
	if t := state.Type().Elem(); !ok || t.PkgPath() != "sync/atomic" || t.Size() != reflect.TypeFor[uintptr]().Size() {
		return nil
	}
	target := load.Type.Out(0)
	if target.Kind() != reflect.Pointer || target.Elem().Kind() != reflect.Struct {
		return nil
	}
	field, ok := target.Elem().FieldByName("slice")
	if !ok || len(field.Index) != 1 || field.Type != reflect.TypeFor[[]goredis.Hook]() {
		return nil
	}
	pointer := (*unsafe.Pointer)(state.UnsafePointer())
	return func() []goredis.Hook {
		return *(*[]goredis.Hook)(unsafe.Add(atomic.LoadPointer(pointer), field.Offset)) // the types were checked above
	}
}
