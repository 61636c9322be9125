// Package catalog lists every store and every way in which teams set it up, for all tests
// that run on more than one. Servers have stock settings, and the user has the minimal rights
// that the store's page lists. Importing the package registers every store's URL schemes.
package catalog

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/interlock-go/lock"
	_ "github.com/interlock-go/lock/all" // the stores of the root module
	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/testrig/expect"
)

// The login of the application. Administrators have the same password, or none. No process
// may print it.
const (
	User     = "app"
	Password = "s3cret-of-the-app"
)

// Setup is one way to run a store.
type Setup struct {
	Name string // such as "redis-sentinel"
	Page string // the store's page in docs/backends, without ".md"

	Extra            bool // it needs scripts/extra-servers; without them Deploy skips the test
	NoCommand        bool // the command does not know its URL's scheme
	RestartEndsLocks bool // a planned restart of a server ends every lock

	deploy func(testing.TB, Options) *Deployment
	// client opens a Locker on a client of the user's own; nil where users open the URL.
	client func(ctx context.Context, url string, opts []lock.SetupOption) (lock.Locker, io.Closer, error)
}

// All returns every Setup.
func All() []Setup {
	return slices.Concat(fileSetups(), redisSetups(), redlockSetups(), etcdSetups(), zooKeeperSetups(),
		postgresSetups(), mysqlSetups(), tableSetups(), kubernetesSetups(), s3Setups(), mongoDBSetups())
}

// Named returns the Setup of that name. It panics if there is none.
func Named(name string) Setup {
	for _, s := range All() {
		if s.Name == name {
			return s
		}
	}
	panic("catalog: no set-up is named " + name)
}

// Stores returns the plainest Setup of each store that has a URL, by its scheme.
func Stores() map[string]Setup {
	stores := map[string]Setup{"postgres+table": Named("postgres-table"), "mysql+table": Named("mariadb-table")}
	for _, s := range All() {
		if s.Name == s.Page {
			stores[s.Name] = s
		}
	}
	return stores
}

// Deploy starts the servers, which end with the test.
func (s Setup) Deploy(t testing.TB, o Options) *Deployment {
	t.Helper()
	o.Route = once(o.Route)
	d := s.deploy(t, o)
	d.Setup, d.Route = s, o.Route
	return d
}

// OwnClient reports whether [Setup.Open] gives the library a client rather than the URL.
func (s Setup) OwnClient() bool { return s.client != nil }

// Open opens a Locker on a Deployment's URL as the Setup's users do. It works in any process.
// A client of the user's own is closed with the Locker, and takes no parameters of the Locker,
// such as ttl, from the URL.
func (s Setup) Open(ctx context.Context, url string, opts ...lock.SetupOption) (lock.Locker, error) {
	if s.client == nil {
		return lock.Open(ctx, url, opts...)
	}
	l, client, err := s.client(ctx, url, opts)
	switch {
	case err == nil:
		return lockerWithClient{l, client}, nil
	case client != nil:
		return nil, errors.Join(err, client.Close())
	}
	return nil, err
}

type lockerWithClient struct {
	lock.Locker

	client io.Closer
}

func (l lockerWithClient) Unwrap() lock.Locker { return l.Locker }

func (l lockerWithClient) Close() error {
	err := l.Locker.Close()
	_ = l.client.Close() // it may fail if repeated, and a Locker's does not
	return err
}

// Options are how a Deployment differs from the plain one of its Setup.
type Options struct {
	// TLS makes the servers speak it, but not PgBouncer. URL lacks the parameters for Certs.
	TLS    bool
	Prefix string   // for which a user of Redis, etcd or ZooKeeper has rights
	Rights []string // a Redis user's optional rights

	// Route returns the host:port by which clients reach the server at addr, such as a proxy
	// or a host name. nil stands for addr itself. It is called once for each address, maybe
	// before the server listens.
	//
	// Redis servers with Sentinels or in a Cluster announce their routes, and replicate through
	// them. They look no name up, so there a route's port must also work at 127.0.0.1, and
	// Sentinels announce that address in place of a name. So does a MongoDB replica set, unless it has TLS.
	Route func(addr string) string

	// Cuttable lets a test cut a member of a MongoDB replica set off from the others. It excludes TLS.
	Cuttable bool
	// Replicable turns on what a later replica needs: the binary log of MariaDB.
	Replicable bool
	// Tuned makes the servers small and quick, and short TTLs possible.
	Tuned bool
	// NoLogin lets anybody do anything, for clients that need other rights than today's code:
	// other commits, and other libraries. It does not apply to Kubernetes or PgBouncer,
	// and on S3 it gives the user every right.
	NoLogin bool
	// Settings are added to the Args or Settings of the servers' options in testserver.
	Settings []string
	// Pooler are further lines of PgBouncer's configuration.
	Pooler []string
}

// url returns the URL of User, without a path.
func (o Options) url(scheme string, addrs ...string) string {
	if o.TLS {
		scheme += "s"
	}
	routes := make([]string, len(addrs))
	for i, addr := range addrs {
		routes[i] = o.Route(addr)
	}
	if o.NoLogin {
		return scheme + "://" + strings.Join(routes, ",")
	}
	return loginURL(scheme, routes...)
}

func loginURL(scheme string, addrs ...string) string {
	return scheme + "://" + User + ":" + Password + "@" + strings.Join(addrs, ",")
}

// WithQuery adds parameters to a URL.
func WithQuery(url, query string) string {
	if strings.Contains(url, "?") {
		return url + "&" + query
	}
	return url + "?" + query
}

// Server is a process of a Deployment.
type Server interface {
	Addr() string
	Kill() error
	Restart() error
	Pause() error
	Resume() error
}

func servers[S Server](list []S) []Server {
	all := make([]Server, len(list))
	for i, s := range list {
		all[i] = s
	}
	return all
}

// Deployment is a running Setup.
type Deployment struct {
	Setup

	URL       string
	FencedURL string            // gives tokens, on the same locks; empty if the store has none
	Certs     *testserver.Certs // with Options.TLS
	// Servers are all processes at the start. A pooler or Sentinels come last.
	Servers []Server
	// Route is that of Options, for servers that are added later. It remembers its results.
	Route func(addr string) string
	// Admin has the servers and the administrator's access: a [*Redis], [*Etcd], [*ZooKeeper],
	// [*Postgres], [*MySQL], [*SQLite], [*Kubernetes], [*S3] or [*MongoDB]. It is nil for files.
	Admin any
}

// Addrs returns the addresses of Servers, without their routes.
func (d *Deployment) Addrs() []string {
	addrs := make([]string, len(d.Servers))
	for i, s := range d.Servers {
		addrs[i] = s.Addr()
	}
	return addrs
}

func once(route func(string) string) func(string) string {
	if route == nil {
		return func(addr string) string { return addr }
	}
	var mu sync.Mutex
	routes := map[string]string{}
	return func(addr string) string {
		mu.Lock()
		defer mu.Unlock()
		if routes[addr] == "" {
			routes[addr] = route(addr)
		}
		return routes[addr]
	}
}

// timeout bounds each step of an administrator.
const timeout = 4 * time.Minute

func bounded(t testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	t.Cleanup(cancel)
	return ctx
}

func must(t testing.TB, err error) {
	t.Helper()
	expect.OK(t, err)
}

// clientTLS returns nil without certs.
func clientTLS(t testing.TB, certs *testserver.Certs) *tls.Config {
	if certs == nil {
		return nil
	}
	config, err := certs.Client()
	must(t, err)
	return config
}
