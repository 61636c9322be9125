package lock

import "github.com/interlock-go/lock/driver"

// Backend is a store, as [OpenBackend] and each store's NewBackend return it for [New].
//
// Deprecated: Use [driver.Store], which is the same type.
type Backend = driver.Store

// Opener is a function that opens a store from a URL.
//
// Deprecated: Use [driver.Opener], which is the same type.
type Opener = driver.Opener

// URL is a store's parsed URL.
//
// Deprecated: Use [driver.URL], which is the same type.
type URL = driver.URL

// Secret is a text that prints as xxxxx.
//
// Deprecated: Use [driver.Secret], which is the same type.
type Secret = driver.Secret

// Instant is a moment in elapsed time.
//
// Deprecated: Use [driver.Instant], which is the same type.
type Instant = driver.Instant

// Register makes open the Opener of the schemes.
//
// Deprecated: Use [driver.Register].
func Register(open Opener, schemes ...string) { driver.Register(open, schemes...) }

// ParseURL parses a store's URL.
//
// Deprecated: Use [driver.ParseURL].
func ParseURL(s string) (*URL, error) { return driver.ParseURL(s) }

// Now returns the present moment.
//
// Deprecated: Use [driver.Now].
func Now() Instant { return driver.Now() }
