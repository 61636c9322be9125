//go:build linux

package operations

import (
	"slices"
	"testing"

	"github.com/interlock-go/lock/test/internal/catalog"
)

// sampled names one cell of each operation, spread over the five main stores and the SQL table.
var sampled = []string{
	"etcd-cluster/restart",
	"redis-sentinel/switchover",
	"zookeeper-cluster/new-member",
	"redis-cluster/resharding",
	"postgres/failover",
	"zookeeper/silent",
	"redlock/cannot-serve",
	"redis/full",
	"etcd/stuck-holder",
	"redis-cluster/sick-replica-shard",
	"redis/stall@tls@latency@many-locks@short-deadlines@no-connections",
	"zookeeper/dns-outage",
	"redlock/name-moves",
	"postgres-table/no-connections",
	"redis/new-password",
	"etcd/token-expires",
	"mariadb-table/open-transaction",
	"postgres-pgbouncer/migration",
}

func (m *matrix) sample() []spec {
	return slices.DeleteFunc(slices.Clone(m.cells), func(s spec) bool { return !slices.Contains(sampled, s.name()) })
}

func TestSample_HasEachOperation(t *testing.T) {
	m, _ := declared.plan(catalog.All()) // TestDeclarations reports the error
	for _, operation := range operations {
		if !slices.ContainsFunc(m.sample(), func(s spec) bool { return s.action.Operation == operation.name }) {
			t.Errorf("the sample has no cell of %s", operation.name)
		}
	}
}

// The other stores' servers need more processor time than a sample should take.
func TestSample_KeepsToMainStoresAndSQLTable(t *testing.T) {
	m, _ := declared.plan(catalog.All()) // TestDeclarations reports the error
	allowed := onPage("redis", "redlock", "etcd", "zookeeper", "postgres", "sqltable")
	for _, s := range m.sample() {
		if !allowed(s.setup) || s.setup.Extra {
			t.Errorf("the sample has %s", s.name())
		}
	}
}
