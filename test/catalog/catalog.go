// Package catalog lists every store and every way in which teams set it up, for all tests
// that run on more than one. Servers have stock settings, and the user has the minimal rights
// that the store's page lists.
package catalog

import (
	"context"
	"testing"

	"github.com/interlock-go/lock"
)

// Password is that of every user. No process may print it.
const Password = "s3cret-of-the-app"

// Setup is one way to run a store.
type Setup struct {
	Name   string // such as "redis-sentinel"
	Page   string // the store's page in docs/backends, without ".md"
	Deploy func(testing.TB, Options) *Deployment
}

// Options are how a Deployment differs from the plain one of its Setup.
type Options struct {
	TLS    bool
	Prefix string   // for which a user of Redis, etcd or ZooKeeper has rights
	Rights []string // a Redis user's optional rights
	// Route returns the host:port by which clients reach the server at addr, such as a proxy
	// or a host name. nil stands for addr itself.
	Route func(addr string) string
}

// Server is a process of a Deployment.
type Server interface {
	Addr() string
	Kill() error
	Restart() error
	Pause() error
	Resume() error
}

// Deployment is a running Setup.
type Deployment struct {
	URL       string
	FencedURL string // gives tokens; empty if the store has none
	// Open opens a Locker as the Setup's users do: by URL, or on a client of their own.
	Open    func(ctx context.Context, url string, opts ...lock.SetupOption) (lock.Locker, error)
	Servers []Server
	// Admin has the servers and the administrator's access, in a type of the store's own.
	Admin any
}
