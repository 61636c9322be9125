//go:build unix

// Package soak has processes take locks for as long as it is told, while they, the
// network and the servers fail.
package soak

import (
	"cmp"
	"context"
	"database/sql"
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

	clientv3 "go.etcd.io/etcd/client/v3"
	_ "modernc.org/sqlite"

	_ "github.com/interlock-go/lock/all"
	"github.com/interlock-go/lock/driver"
	"github.com/interlock-go/lock/internal/testrig/expect"
	"github.com/interlock-go/lock/internal/testrig/testserver"
	"github.com/interlock-go/lock/internal/testrig/torture"
	_ "github.com/interlock-go/lock/kubernetes"
	_ "github.com/interlock-go/lock/mysql"
	"github.com/interlock-go/lock/sqltable"
)

var must = expect.OK

func TestMain(m *testing.M) {
	torture.Client()
	os.Exit(m.Run())
}

// seed is that of the environment, or a new one.
func seed(t *testing.T) uint64 { return cmp.Or(expect.Seed(t, "INTERLOCK_SOAK_SEED"), rand.Uint64()) }

// server is what a server of testserver can do.
type server interface {
	Pause() error
	Resume() error
	Kill() error
	Restart() error
}

// breakages are what may happen to a server.
func breakages(what string, s server) []torture.Breakage {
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

// onDisk are the options of a Redis that keeps its locks over a crash.
var onDisk = testserver.RedisOptions{Own: true, Args: []string{"--appendonly", "yes", "--appendfsync", "always"}}

// stores are those that are tortured, with what may happen to their servers.
var stores = map[string]func(t *testing.T) torture.Options{
	"file": func(t *testing.T) torture.Options { return torture.Options{URL: "file://" + t.TempDir()} },
	"redis": func(t *testing.T) torture.Options {
		s := testserver.NeedRedis(t, onDisk)
		return torture.Options{URL: s.URL() + "?fencing=counter", Servers: breakages("redis", s)}
	},
	"redlock":        func(t *testing.T) torture.Options { return redlock(t, "") },
	"redlock-fenced": func(t *testing.T) torture.Options { return redlock(t, "&fencing=counter") },
	"etcd": func(t *testing.T) torture.Options {
		s := testserver.NeedEtcd(t, testserver.EtcdOptions{Own: true})
		withUser(t, s)
		return torture.Options{
			URL:      "etcd://app:secret@" + s.Addrs()[0],
			Outlives: time.Second, // a new leader gives each lease its TTL again, and the time of an election
			Servers:  breakages("etcd", s),
		}
	},
	"zookeeper": func(t *testing.T) torture.Options {
		s := testserver.NeedZooKeeper(t, testserver.ZooKeeperOptions{Own: true})
		return torture.Options{URL: "zookeeper://" + s.Addrs()[0] + "?tick=" + s.Tick.String(), Servers: breakages("zookeeper", s)}
	},
	"pgbouncer": func(t *testing.T) torture.Options {
		s := testserver.NeedPostgres(t, testserver.PostgresOptions{Own: true})
		// By default it refuses everybody for 15 s after the server was away.
		b := testserver.NeedPgBouncer(t, s, "session", "max_client_conn=1000", "default_pool_size=90", "server_login_retry=0.1")
		// A restart ends every lock at once, and who is stopped or cut off learns of it
		// late: docs/backends/postgres.md says so.
		does := breakages("postgres", s)
		does[1].Alone = true
		return torture.Options{URL: b.URL(), Servers: does}
	},
	"postgres-table": func(t *testing.T) torture.Options {
		s := testserver.NeedPostgres(t, testserver.PostgresOptions{Own: true})
		b := testserver.NeedPgBouncer(t, s, "transaction", "max_client_conn=1000", "default_pool_size=10", "server_login_retry=0.1")
		return torture.Options{URL: strings.Replace(b.URL(), "://", "+table://", 1), Servers: breakages("postgres", s)}
	},
}

// onRequest are stores that only scripts/soak runs: they are slow to start, or need
// scripts/extra-servers.
var onRequest = map[string]func(t *testing.T) torture.Options{
	"mariadb-table": func(t *testing.T) torture.Options { return mysqlTable(t, false) },
	"mysql-table":   func(t *testing.T) torture.Options { return mysqlTable(t, true) },
	"sqlite-table": func(t *testing.T) torture.Options {
		return torture.Options{URL: "sqlitedb://" + t.TempDir() + "/locks.db"}
	},
	"kubernetes": func(t *testing.T) torture.Options {
		k := testserver.NeedKubernetes(t)
		return torture.Options{
			URL:      k.Deploy(t, "../../docs/backends/kubernetes.md") + "&server=" + k.Server(),
			Outlives: time.Second, // the resolution of its clock
			Servers:  breakages("kube-apiserver", k),
		}
	},
}

func mysqlTable(t *testing.T, mysql bool) torture.Options {
	s := testserver.NeedMariaDBWith(t, testserver.MariaDBOptions{Stock: true, MySQL: mysql})
	return torture.Options{URL: "mysql+table://root@" + s.Addrs()[0] + "/test", Servers: breakages("mysql", s)}
}

// SQLite has no URL, but the processes of a torture need one.
func init() {
	driver.Register(func(ctx context.Context, u *driver.URL) (driver.Store, error) {
		db, err := sql.Open("sqlite", "/"+u.Path+"?_pragma=busy_timeout(100)&_pragma=journal_mode(WAL)")
		if err != nil {
			return nil, err
		}
		return sqltable.NewBackend(ctx, db, sqltable.SQLite, sqltable.Options{})
	}, "sqlitedb")
}

func redlock(t *testing.T, params string) torture.Options {
	o := torture.Options{Late: 2}
	var addrs []string
	for n := range 3 {
		s := testserver.NeedRedis(t, onDisk)
		addrs = append(addrs, s.Addr())
		o.Servers = append(o.Servers, breakages("server "+strconv.Itoa(n), s)...)
	}
	// On a busy machine a server that is well may take longer than the usual 50 ms.
	o.URL = "redlock://" + strings.Join(addrs, ",") + "?quarantine=off&node_timeout=200ms" + params
	return o
}

// clusters are stores of three servers, of which one may fail at a time.
var clusters = map[string]func(t *testing.T) torture.Options{
	"etcd-cluster": func(t *testing.T) torture.Options {
		e := testserver.NeedEtcd(t, testserver.EtcdOptions{Members: 3})
		return torture.Options{URL: e.URL(), Outlives: time.Second, Servers: members(e.Members, e.Leader)}
	},
	"zookeeper-cluster": func(t *testing.T) torture.Options {
		z := testserver.NeedZooKeeper(t, testserver.ZooKeeperOptions{Members: 3})
		return torture.Options{URL: z.URL(), Servers: members(z.Members, z.Leader)}
	},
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

// withUser turns authentication on, with a user who may do everything.
func withUser(t *testing.T, s *testserver.Etcd) {
	c, err := clientv3.New(clientv3.Config{Endpoints: s.Addrs(), DialTimeout: 10 * time.Second})
	must(t, err)
	defer c.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	for _, user := range []string{"root", "app"} {
		_, err = c.UserAdd(ctx, user, "secret")
		must(t, err)
		_, err = c.UserGrantRole(ctx, user, "root")
		must(t, err)
	}
	_, err = c.AuthEnable(ctx)
	must(t, err)
}

// TestStorm_Long is what scripts/soak runs, for as long as it is told.
func TestStorm_Long(t *testing.T) {
	all := maps.Clone(stores)
	maps.Copy(all, clusters)
	only := os.Getenv("INTERLOCK_SOAK_STORE")
	if only != "" {
		maps.Copy(all, onRequest)
	}
	if only != "" && all[only] == nil {
		t.Fatalf("there is no store %q (have %q)", only, slices.Sorted(maps.Keys(all)))
	}
	for name, start := range all {
		if only != "" && only != name {
			continue
		}
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			o := start(t)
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
