package benchmarks

import (
	"context"
	"net/url"
	"testing"

	sdkmetric "go.opentelemetry.io/otel/sdk/metric"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"

	"github.com/interlock-go/lock"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/lockotel"
	"github.com/interlock-go/lock/migrate"
	"github.com/interlock-go/lock/test/internal/catalog"
	"github.com/interlock-go/lock/test/internal/latency"
)

// mode is a way to use a store that the manual recommends.
type mode struct {
	name       string // its row on the page; empty for the plain URL
	roundTrips int    // that Acquire and Release need for a free lock, on the store that needs most

	setup string                                       // in the catalog; empty for the store's plain one
	tls   bool                                         // the servers speak it
	url   func(*testing.B, *catalog.Deployment) string // nil for the Deployment's URL
	kind  kind                                         // of the lock
	moves string                                       // the Setup to which the store moves, if any
	setUp func(*testing.B) []lock.SetupOption          // the command has no such mode
}

// kind is what a caller asks for.
type kind int

const (
	exclusive kind = iota
	withToken
	reader
	semaphore
	cart
)

// The slots of a semaphore and the articles of a cart, at the usual size.
const (
	usualSlots = 5
	usualCart  = 3
)

var (
	plain      = mode{roundTrips: 2}
	tokens     = mode{name: "tokens", roundTrips: 2, kind: withToken, url: fencedURL}
	overTLS    = mode{name: "TLS", roundTrips: 2, tls: true}
	readers    = mode{name: "readers", roundTrips: 2, kind: reader}
	semaphores = mode{name: "semaphores", roundTrips: 4, kind: semaphore}
	carts      = mode{name: "carts", roundTrips: 3, kind: cart}
	rawKeys    = mode{name: "`raw_keys`", roundTrips: 2, url: rawKeysURL}
)

// storeModes has the modes of each store. The first is the one to which the others are compared.
var storeModes = []struct {
	name, setup string
	modes       []mode
}{
	{"Redis", "redis", []mode{
		plain, tokens,
		{name: "replicas", roundTrips: 3, setup: "redis-sentinel", url: masterURL},
		{name: "Sentinels", roundTrips: 3, setup: "redis-sentinel"},
		{name: "a Cluster", roundTrips: 3, setup: "redis-cluster"},
		overTLS, rawKeys,
		{name: "your own client", roundTrips: 2, setup: "redis-client"},
		readers, semaphores, carts,
		{name: "a move to etcd", roundTrips: 4, moves: "etcd"},
		{name: "`lockotel`", roundTrips: 2, setUp: observed},
	}},
	{"Redlock", "redlock", []mode{plain, tokens, overTLS, rawKeys, readers, semaphores, carts}},
	{"etcd", "etcd", []mode{plain, overTLS, readers, semaphores, carts}},
	{"ZooKeeper", "zookeeper", []mode{plain, overTLS, readers, semaphores, carts}},
	{"Postgres", "postgres", []mode{
		plain, tokens, overTLS,
		{name: "PgBouncer", roundTrips: 2, setup: "postgres-pgbouncer"},
		{name: "your own client", roundTrips: 2, setup: "postgres-pool"},
		readers, semaphores, carts,
		{name: "the SQL table", roundTrips: 3, setup: "postgres-table"},
		{name: "the SQL table with PgBouncer", roundTrips: 3, setup: "postgres-table-pgbouncer"},
	}},
}

func fencedURL(_ *testing.B, d *catalog.Deployment) string { return d.FencedURL }

func rawKeysURL(_ *testing.B, d *catalog.Deployment) string {
	return catalog.WithQuery(d.URL, "raw_keys=true&prefix=interlock:") // for which the user has rights
}

// masterURL names the master in place of its Sentinels.
func masterURL(b *testing.B, d *catalog.Deployment) string {
	u, err := url.Parse("redis://" + d.Route(d.Servers[0].Addr()))
	expect.OK(b, err)
	u.User = url.UserPassword(catalog.User, catalog.Password)
	return u.String()
}

// observed records every span and metric, and exports none.
func observed(b *testing.B) []lock.SetupOption {
	observe, err := lockotel.Observe(lockotel.Options{
		Tracer: sdktrace.NewTracerProvider(),
		Meter:  sdkmetric.NewMeterProvider(sdkmetric.WithReader(sdkmetric.NewManualReader())),
	})
	expect.OK(b, err)
	return []lock.SetupOption{observe}
}

// BenchmarkModes times each mode beside its store's plain URL, on stock servers with minimal rights.
func BenchmarkModes(b *testing.B) {
	for _, s := range storeModes {
		b.Run(s.name, func(b *testing.B) {
			servers := &deployments{b: b, plain: s.setup, route: latency.Route(b, chosenRTT)}
			targets := make([]target, len(s.modes))
			for i, m := range s.modes {
				targets[i] = servers.targetOf(m)
			}
			b.Run("Go", func(b *testing.B) { measureLibrary(b, s.name, targets) })
			b.Run("Command", func(b *testing.B) { measureCommand(b, s.name, targets) })
		})
	}
}

// deployments starts the servers of one store's modes, each set-up once.
type deployments struct {
	b       *testing.B
	plain   string
	route   func(addr string) string
	running map[deploymentKey]*catalog.Deployment
}

type deploymentKey struct {
	setup string
	tls   bool
}

func (ds *deployments) get(key deploymentKey) *catalog.Deployment {
	if key.setup == "" {
		key.setup = ds.plain
	}
	if d := ds.running[key]; d != nil {
		return d
	}
	setup := catalog.Named(key.setup)
	o := catalog.Options{TLS: key.tls, Route: ds.route}
	if ds.plain == "postgres" { // all modes' Lockers are open at once
		o.Settings = []string{"max_connections=900"}
		o.Pooler = []string{"default_pool_size = 100", "max_client_conn = 900"}
	}
	if ds.plain == "zookeeper" {
		o.Settings = []string{"maxClientCnxns=0"}
	}
	d := setup.Deploy(ds.b, o)
	if ds.running == nil {
		ds.running = make(map[deploymentKey]*catalog.Deployment)
	}
	ds.running[key] = d
	return d
}

// target is a mode on running servers.
type target struct {
	mode

	catalog.Setup
	url, secondURL string
	options        []lock.SetupOption
}

func (ds *deployments) targetOf(m mode) target {
	d := ds.get(deploymentKey{m.setup, m.tls})
	t := target{mode: m, Setup: d.Setup, url: d.URL}
	if m.url != nil {
		t.url = m.url(ds.b, d)
	}
	switch {
	case m.tls && d.Page == "postgres":
		t.url = catalog.WithQuery(t.url, "sslmode=verify-full&sslrootcert="+d.Certs.CA)
	case m.tls:
		t.url = catalog.WithQuery(t.url, "ca="+d.Certs.CA+"&cert="+d.Certs.Cert+"&key="+d.Certs.Key)
	}
	if d.Page == "redlock" {
		t.url = catalog.WithQuery(t.url, "quarantine=off")
	}
	if m.moves != "" {
		t.secondURL = ds.get(deploymentKey{setup: m.moves}).URL
	}
	if m.setUp != nil {
		t.options = m.setUp(ds.b)
	}
	return t
}

// contestant names the mode's row in a benchmark's table.
func (m mode) contestant() contestant {
	if m.name == "" {
		return contestant{name: interlock.name}
	}
	return contestant{name: interlock.name + ", " + m.name}
}

// open returns a Locker in the target's mode, which ends with b.
func (t target) open(b *testing.B) lock.Locker {
	keep := func(l lock.Locker, err error) lock.Locker {
		expect.OK(b, err)
		b.Cleanup(func() { expect.OK(b, l.Close()) })
		return l
	}
	l := keep(t.Open(expect.Context(b), t.url, t.options...))
	if t.secondURL != "" {
		l = keep(migrate.Both(l, keep(lock.Open(expect.Context(b), t.secondURL))))
	}
	return l
}

// modeClient takes locks of one kind. size multiplies the slots of a semaphore and the articles of a cart.
type modeClient struct {
	l    lock.Locker
	kind kind
	size int
}

func (c modeClient) acquire(ctx context.Context, name string) (hold, error) {
	switch c.kind {
	case withToken:
		return c.l.Acquire(ctx, name, lock.WithToken())
	case reader:
		return c.l.Acquire(ctx, name, lock.Shared())
	case semaphore:
		return c.l.Acquire(ctx, name, lock.Slots(usualSlots*c.size))
	case cart:
		return takeCart(ctx, c.l, name, usualCart*c.size)
	case exclusive:
	}
	return c.l.Acquire(ctx, name)
}

func (modeClient) close() error { return nil }
