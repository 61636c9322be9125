//go:build unix

// Package soak has processes take locks for as long as it is told, while they, the
// network and the servers fail.
package soak

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/interlock-go/lock/internal/harness/testserver"
	"github.com/interlock-go/lock/internal/harness/torture"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/test/internal/catalog"
)

var must = expect.OK

func TestMain(m *testing.M) {
	torture.Client()
	os.Exit(m.Run())
}

// seed is that of the environment, or a new one.
func seed(t *testing.T) uint64 { return cmp.Or(expect.Seed(t, "INTERLOCK_SOAK_SEED"), rand.Uint64()) }

// breakages are what may happen to a server.
func breakages(what string, s catalog.Server) []torture.Breakage {
	busy := new(sync.Mutex)
	one := func(begin, end func() error) func(last func()) error {
		return func(last func()) error {
			err := begin()
			last()
			return errors.Join(err, end())
		}
	}
	return []torture.Breakage{
		{What: what + " is paused", Busy: busy, Do: one(s.Pause, s.Resume)},
		{What: what + " is killed and started again", Busy: busy, Do: one(s.Kill, s.Restart)},
	}
}

// A store is a set-up of the catalogue, with what may happen to its servers.
type store struct {
	setup   string
	options catalog.Options
	query   string // more parameters of its URL
	fenced  bool
	// outlives is how much longer than its TTL an entry may live after a fault.
	outlives time.Duration
}

var (
	// onDisk are the options of a Redis that keeps its locks over a crash.
	onDisk = catalog.Options{Settings: []string{"--appendonly", "yes", "--appendfsync", "always"}}
	// On a busy machine a server that is well may take longer than the usual 50 ms.
	redlockQuery = "quarantine=off&node_timeout=200ms"
)

// pooler returns the options of a PgBouncer. By default it refuses everybody for 15 s after
// the server was away.
func pooler(size int) catalog.Options {
	return catalog.Options{Pooler: []string{"max_client_conn=1000", "default_pool_size=" + strconv.Itoa(size), "server_login_retry=0.1"}}
}

// newEtcdLeader is what a new leader adds to each lease beside its TTL: the time of an election.
const newEtcdLeader = time.Second

// stores are those that every test here tortures.
var stores = map[string]store{
	"file":           {setup: "file"},
	"redis":          {setup: "redis", options: onDisk, fenced: true},
	"redlock":        {setup: "redlock", options: onDisk, query: redlockQuery},
	"redlock-fenced": {setup: "redlock", options: onDisk, query: redlockQuery, fenced: true},
	"etcd":           {setup: "etcd", outlives: newEtcdLeader},
	"zookeeper":      {setup: "zookeeper"},
	"pgbouncer":      {setup: "postgres-pgbouncer", options: pooler(90)},
	"postgres-table": {setup: "postgres-table-pgbouncer", options: pooler(10)},
}

// clusters are stores of three servers, of which one may fail at a time.
var clusters = map[string]store{
	"etcd-cluster":      {setup: "etcd-cluster", options: catalog.Options{NoLogin: true}, outlives: newEtcdLeader},
	"zookeeper-cluster": {setup: "zookeeper-cluster"},
}

// onRequest are stores that only scripts/soak runs: they are slow to start, repeat another, or need
// scripts/extra-servers.
var onRequest = map[string]store{
	"postgres":           {setup: "postgres"},
	"mysql":              {setup: "mysql"},
	"mariadb-table":      {setup: "mariadb-table"},
	"mysql-table":        {setup: "mysql-table"},
	"sqlite-table":       {setup: "sqlite-table", query: "busy_timeout=100"},
	"kubernetes":         {setup: "kubernetes", outlives: time.Second}, // the resolution of its clock
	"s3":                 {setup: "s3", outlives: time.Second},
	"s3-minio":           {setup: "s3-minio", outlives: time.Second},
	"mongodb":            {setup: "mongodb-replica-set", options: catalog.Options{Cuttable: true}},
	"mongodb-standalone": {setup: "mongodb"},
}

func (s store) start(t *testing.T) torture.Options {
	s.options.Tuned = true
	d := catalog.Named(s.setup).Deploy(t, s.options)
	o := torture.Options{URL: d.URL, Outlives: s.outlives}
	if s.fenced {
		o.URL = d.FencedURL
	}
	if s.query != "" {
		o.URL = catalog.WithQuery(o.URL, s.query)
	}
	switch d.Name {
	case "etcd-cluster":
		e := d.Admin.(*catalog.Etcd)
		o.Servers = members(e.Members, e.Leader)
	case "zookeeper-cluster":
		z := d.Admin.(*catalog.ZooKeeper)
		o.Servers = members(z.Members, z.Leader)
	case "mongodb-replica-set":
		o.Servers = replicaSet(d.Admin.(*catalog.MongoDB))
	case "redlock":
		o.Late = 2
		for n, server := range d.Servers {
			o.Servers = append(o.Servers, breakages("server "+strconv.Itoa(n), server)...)
		}
	case "kubernetes":
		o.URL += "&server=https://" + d.Addrs()[0] // for the torture's proxies
		fallthrough
	default:
		if len(d.Servers) > 0 {
			o.Servers = breakages("the server", d.Servers[0])
			// Who is stopped or cut off learns late that a restart has ended its locks.
			o.Servers[1].Alone = d.RestartEndsLocks
		}
	}
	return o
}

// members are the breakages of a cluster: the leader is killed, and any of them stands
// still and then carries out late what it had received.
func members(all testserver.Members, leader func(context.Context) *testserver.Member) []torture.Breakage {
	busy := new(sync.Mutex)
	next := 0
	return []torture.Breakage{
		{What: "the leader is killed and started again", Busy: busy, Do: func(last func()) error {
			m := leader(context.Background())
			if m == nil { // they still elect one
				return nil
			}
			err := m.Kill()
			last()
			return errors.Join(err, m.Restart())
		}},
		{What: "a member is paused", Busy: busy, Do: func(last func()) error {
			m := all[next%len(all)]
			next++
			err := m.Pause()
			last()
			return errors.Join(err, m.Resume())
		}},
	}
}

// replicaSet returns the breakages of any cluster, and one that cuts the primary off from the
// other members while clients still reach it.
func replicaSet(db *catalog.MongoDB) []torture.Breakage {
	primary := func(ctx context.Context) *testserver.Member {
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		m, _ := db.Primary(ctx) // nil during an election
		return m
	}
	all := members(db.Members, primary)
	return append(all, torture.Breakage{What: "the leader is cut off", Busy: all[0].Busy, Do: func(last func()) error {
		if m := primary(context.Background()); m != nil {
			defer db.CutOff(m)()
			last()
		}
		return nil
	}})
}

// TestStorm_Long is what scripts/soak runs, for as long as it is told.
func TestStorm_Long(t *testing.T) {
	all := maps.Clone(stores)
	maps.Copy(all, clusters)
	only := os.Getenv("INTERLOCK_SOAK_STORE")
	if only != "" {
		maps.Copy(all, onRequest)
	}
	if _, ok := all[only]; only != "" && !ok {
		t.Fatalf("there is no store %q (have %q)", only, slices.Sorted(maps.Keys(all)))
	}
	for name, s := range all {
		if only != "" && only != name {
			continue
		}
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			o := s.start(t)
			o.TTL, o.For, o.Seed = 2*time.Second, expect.Lasts(t, "INTERLOCK_SOAK", 10*time.Second), seed(t)
			r, err := torture.Run(t.Context(), o)
			if r == nil {
				t.Fatal(err)
			}
			if err != nil {
				t.Error(err)
			}
			var text strings.Builder
			must(t, r.Write(&text))
			t.Logf("\n%sagain: SEED=%d FOR=%v scripts/soak %s", text.String(), o.Seed, o.For, name)
			if len(r.Violations) > 0 {
				t.Error("there are violations")
			}
		})
	}
}
