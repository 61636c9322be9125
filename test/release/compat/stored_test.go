//go:build compat

package compat

import (
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/interlock-go/lock/test/internal/catalog"
)

// A format is a commit that introduced or changed stored data.
type format struct {
	commit   string
	writer   string // the files of testdata/writer that this commit is the first to compile
	fixtures []fixture
}

// A fixture is what a format's commit left on one set-up of package catalog.
type fixture struct {
	name         string
	setup, query string
	kinds        []kind
}

const (
	counter        = "fencing=counter"
	redlockCounter = counter + "&quarantine=off&node_timeout=1s&max_ttl=3h"
)

var formats = []format{
	{"8b57598d4b8311cc8b25105b51894960ec39dce0", "main.go fence.go", []fixture{ // format 1
		{"file-first-slot", "file", "", []kind{tokens(2)}},
		{"file-second-slot", "file", "", []kind{tokens(3)}},
		{"file-waiter", "file", "", []kind{afterWaiter(tokens(3))}},
		{"redis", "redis", counter, []kind{tokens(2), redisFenceBySuffix, redisFenceBySet, redisFenceByAdopt}},
		{"redis-cluster", "redis-cluster", counter, []kind{tokens(2)}},
		{"etcd", "etcd", "", []kind{etcdFence}},
		{"zookeeper", "zookeeper", "", []kind{prefixNode}},
		{"postgres", "postgres", "", []kind{postgresFence, pgxFence}},
		{"mysql", "mysql", "", []kind{mysqlFence}},
		{"sqlite", "sqlite-table", "", []kind{sqliteFence}},
	}},
	{"51a609d7827b9afd32034341685fd0e4feec4ce7", "", []fixture{ // format 2
		{"file-first-slot", "file", "", []kind{tokens(3)}},
		{"file-second-slot", "file", "", []kind{tokens(2)}},
		{"file-second-counter", "file", "", []kind{secondCounter}},
		{"redis", "redis", counter, []kind{tokens(2), redisFenceByRaise}},
	}},
	{"48d3c978b3e8e61fb0dfb1af33951ff57dd4b4aa", "lease.go adopt.go", []fixture{ // lease records
		{"redis", "redis", "", []kind{redisFenceAdopted}},
		{"redlock", "redlock", redlockCounter, []kind{tokens(2)}},
		{"postgres-table", "postgres-table", "", []kind{tokens(2)}},
		{"mariadb-table", "mariadb-table", "", []kind{tokens(2)}},
		{"sqlite-table", "sqlite-table", "", []kind{tokens(2)}},
		{"kubernetes", "kubernetes", "", []kind{tokens(2)}},
	}},
	{"7dfccdb0e1bc40f43a9a6cee7d71c56b7f1a60c3", "jobs.go", []fixture{ // job records, tickets, S3 and MongoDB
		{"file", "file", "", []kind{jobRecord}},
		{"redis", "redis", counter, []kind{jobRecord, ticket}},
		{"redis-raw-keys", "redis", counter + "&raw_keys=true&prefix=app:", []kind{tokens(2), jobRecord, ticket}},
		{"redlock", "redlock", redlockCounter, []kind{jobRecord, ticket}},
		{"etcd", "etcd", "", []kind{jobRecord, ticket}},
		{"zookeeper", "zookeeper", "", []kind{jobRecord}},
		{"postgres-table", "postgres-table", "", []kind{tokens(2), jobRecord, ticket}},
		{"mariadb-table", "mariadb-table", "", []kind{tokens(2), jobRecord, ticket}},
		{"sqlite-table", "sqlite-table", "", []kind{tokens(2), jobRecord, ticket}},
		{"kubernetes", "kubernetes", "", []kind{tokens(2), jobRecord, ticket}},
		{"s3", "s3-minio", "", []kind{tokens(2), jobRecord, ticket}},
		{"mongodb", "mongodb", "", []kind{tokens(2), jobRecord, ticket}},
	}},
	{"8cbaea4290a8321694c2bd122fe73d7a23fcc7f0", "spread.go mongofence.go", []fixture{ // etcd's marker, Spread and the MongoDB fence
		{"etcd", "etcd", "", []kind{clusterMarker}},
		{"sqlite-table", "sqlite-table", "", []kind{spreadGroup}},
		{"mongodb", "mongodb-replica-set", "", []kind{mongoFence}},
	}},
	{"de4530b029a3a35a8035d9615d00a2bc953223e2", "move.go config.go", []fixture{ // the move's record and the config file
		{"redis-old-store", "redis", counter, []kind{moveRecord}},
		{"etcd-new-store", "etcd", newStoreBase, []kind{moveRecord}},
		{"redis-config", "redis", "", []kind{configEntries}},
	}},
	{"6d322eab2d4eeb1ca365376310ddb5636a4e6d65", "", []fixture{ // Postgres' tokens
		{"postgres", "postgres", "", []kind{postgresToken}},
	}},
}

const fixtureDir = "testdata/stored"

func (f format) name() string { return f.commit[:7] }

func (f format) path(x fixture) string { return filepath.Join(fixtureDir, f.name(), x.name+".txt") }

// deploy starts the fixture's servers, empty.
func (x fixture) deploy(t *testing.T) *catalog.Deployment {
	d := deploy(t, x.setup)
	if x.query != "" {
		d.URL = catalog.WithQuery(d.URL, x.query)
	}
	return d
}

// TestStored loads each fixture into new servers, and uses it through today's API.
func TestStored(t *testing.T) {
	running := make(chan struct{}, cellsAtOnce)
	var wg sync.WaitGroup
	for _, f := range formats {
		for _, x := range f.fixtures {
			running <- struct{}{}
			wg.Go(func() {
				defer func() { <-running }()
				t.Run(f.name()+"/"+x.name, func(t *testing.T) {
					s := parseSnapshot(t, read(t, f.path(x)))
					d := x.deploy(t)
					storageOf(t, d).load(t, s.rebased())
					for _, k := range x.kinds {
						t.Run(k.name, func(t *testing.T) { k.check(t, d, s.result(t, k.name)) })
					}
				})
			})
		}
	}
	wg.Wait()
}

// It needs no server, so it also notices the loss of a fixture that TestStored skips.
func TestStored_EachFormat_HasItsFixtures(t *testing.T) {
	var listed []string
	for _, f := range formats {
		if len(f.fixtures) == 0 {
			t.Errorf("%s has no fixture", f.name())
		}
		for _, x := range f.fixtures {
			listed = append(listed, f.path(x))
			text := read(t, f.path(x))
			s := parseSnapshot(t, text)
			if !strings.HasPrefix(text, header(f)) || len(s.data) == 0 || len(x.kinds) == 0 {
				t.Errorf("%s lacks its header, its data or a kind", f.path(x))
			}
			for _, k := range x.kinds {
				s.result(t, k.name)
			}
		}
	}
	found, err := filepath.Glob(filepath.Join(fixtureDir, "*", "*"))
	must(t, err)
	for _, path := range found {
		if !slices.Contains(listed, path) {
			t.Errorf("no format lists %s", path)
		}
	}
}
