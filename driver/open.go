package driver

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"sync"
)

// Opener makes a Store from a URL with a scheme that it was registered for. It reads its
// own parameters, calls u.Check, and only then dials. It leaves the parameters that all
// stores have, such as ttl and owner, to package lock. It may be called from several
// goroutines at once, each with a URL of its own.
//
// ctx governs only the opening; the Store lives until Close.
type Opener func(ctx context.Context, u *URL) (Store, error)

var openers = struct {
	sync.RWMutex
	of map[string]Opener
}{of: make(map[string]Opener)}

// Register makes open the Opener of the schemes. Call it in an init function. It panics if
// a scheme is taken or malformed, if there is none, or if open is nil.
func Register(open Opener, schemes ...string) {
	if open == nil {
		panic("lock: Register with a nil Opener")
	}
	if len(schemes) == 0 {
		panic("lock: Register without a scheme")
	}
	openers.Lock()
	defer openers.Unlock()
	for _, s := range schemes {
		if !validScheme(s) {
			panic("lock: Register called with invalid scheme " + strconv.Quote(s) + ": want a lower-case letter followed by letters, digits, +, - or .")
		}
		if openers.of[s] != nil {
			panic("lock: Register called twice for the scheme " + strconv.Quote(s))
		}
		openers.of[s] = open
	}
}

// Find parses a URL, and returns it with the Opener of its scheme. It does not dial. Its
// errors are [ErrInvalid].
func Find(url string) (*URL, Opener, error) {
	u, err := ParseURL(url)
	if err != nil {
		return nil, nil, err
	}
	openers.RLock()
	defer openers.RUnlock()
	if openers.of[u.Scheme] == nil {
		u.Scheme = ownScheme(u.Scheme)
	}
	if open := openers.of[u.Scheme]; open != nil {
		return u, open, nil
	}
	advice := schemeAdvice(u.Scheme, slices.Sorted(maps.Keys(openers.of)))
	return nil, nil, fmt.Errorf("%w: URL: unknown scheme %q (%s)", ErrInvalid, u.Scheme, advice)
}

// Open calls an Opener, refuses a parameter that it left unread, and keeps the
// URL's secrets out of its error.
func (open Opener) Open(ctx context.Context, u *URL) (Store, error) {
	s, err := open(ctx, u)
	if err != nil {
		return nil, explainPassword(hideSecrets(err, u), u)
	}
	if v := reflect.ValueOf(s); !v.IsValid() || v.Kind() == reflect.Pointer && v.IsNil() {
		return nil, fmt.Errorf("%w: its Opener returned no Store", ErrUnsupported)
	}
	if err := u.Check(); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}
