//go:build linux

package operations

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/interlock-go/lock/test/internal/catalog"
)

// combination is a cell, and the conditions under which it runs once more.
type combination struct {
	cell       string
	conditions []Condition
}

// The cells that run under conditions. ConnectionsRefused mostly gets cells of its own, because the
// losses that it allows would hide those of another condition.
func init() {
	refused, others := []Condition{ConnectionsRefused}, []Condition{TLSRequired, Latency, ManyLocks, ShortDeadlines}
	for _, setup := range []string{"redis", "redlock", "etcd", "zookeeper", "postgres", "postgres-table"} {
		for _, c := range conditions {
			combine([]Condition{c.name}, setup+"/restart", setup+"/stall")
		}
		combine(slices.Concat(others, refused), setup+"/stall")
	}
	combine(others,
		"postgres-table/switchover", "etcd-cluster/new-member", "redis-cluster/resharding", "redis-sentinel/failover",
		"zookeeper-cluster/silent", "redlock/cannot-serve", "etcd/full", "zookeeper/dns-outage", "redis/name-moves",
		"postgres/no-connections-limit", "redis/new-password", "etcd/token-expires-jwt", "mariadb-table/open-transaction",
		"postgres-table/migration", "mysql/stall", "mongodb/stall", "etcd/stuck-holder", "redlock/sick-replica")
	combine(refused,
		"etcd-cluster/switchover", "postgres/new-member", "redis-cluster/resharding", "mariadb-table/failover",
		"redlock/silent", "postgres-table/cannot-serve", "redis/full", "etcd/dns-outage", "zookeeper/name-moves",
		"mysql/no-connections-limit", "zookeeper/new-password", "etcd/token-expires", "postgres-table/open-transaction",
		"postgres/migration", "redis/stuck-holder", "etcd-cluster/sick-replica")
	combine([]Condition{TLSRequired, Latency, ManyLocks}, "kubernetes/stall", "s3/stall")
	combine([]Condition{ShortDeadlines, ConnectionsRefused}, "mysql/stall", "mariadb-table/stall", "mongodb/stall", "kubernetes/stall", "s3/stall")
	combine([]Condition{ManyLocks, ShortDeadlines}, "file/full")
}

func combine(names []Condition, cells ...string) {
	for _, cell := range cells {
		declared.combinations = append(declared.combinations, combination{cell, names})
	}
}

// add adds the cell of a combination.
func (m *matrix) add(c combination) error {
	i := slices.IndexFunc(m.cells, func(s spec) bool { return s.name() == c.cell })
	if i < 0 {
		return fmt.Errorf("there is no cell %s to run under %v", c.cell, c.conditions)
	}
	s := m.cells[i]
	for _, cond := range conditions {
		if !slices.Contains(c.conditions, cond.name) || !cond.on(s.setup) {
			continue
		}
		s.conditions = append(s.conditions, cond)
		if cond.adapt != nil {
			cond.adapt(&s.action)
		}
	}
	if len(s.conditions) < len(c.conditions) || s.action.Unwatched {
		return fmt.Errorf("%s cannot run under %v", c.cell, c.conditions)
	}
	m.cells = append(m.cells, s)
	return nil
}

// everyCellUnder returns each cell that can have these conditions, under them.
func (d declarations) everyCellUnder(names []Condition) matrix {
	d.combinations = nil
	plain, _ := d.plan(catalog.All()) // TestDeclarations reports the error
	for _, s := range plain.cells {
		d.combinations = append(d.combinations, combination{s.name(), names})
	}
	m, _ := d.plan(catalog.All()) // the error names the cells that cannot
	m.cells = m.cells[len(plain.cells):]
	return m
}

// checkPairs returns an error for each operation and each store that a condition never meets.
func (m *matrix) checkPairs() error {
	var errs []error
	for _, c := range conditions {
		meets := func(what string, has func(spec) bool) {
			if !slices.ContainsFunc(m.cells, func(s spec) bool { return s.under(c.name) && has(s) }) {
				errs = append(errs, fmt.Errorf("no cell has %s and %s", c.name, what))
			}
		}
		for _, operation := range operations {
			meets(string(operation.name), func(s spec) bool { return s.action.Operation == operation.name })
		}
		for _, setup := range m.setups {
			if c.on(setup) {
				meets(setup.Page, func(s spec) bool { return s.setup.Page == setup.Page })
			}
		}
	}
	return errors.Join(errs...)
}

func TestConditions_MeetEachOperationAndStore(t *testing.T) {
	m, _ := declared.plan(catalog.All()) // TestDeclarations reports the error
	if err := m.checkPairs(); err != nil {
		t.Error(err)
	}
	m.cells = slices.DeleteFunc(m.cells, func(s spec) bool { return s.setup.Page == "s3" || s.action.Operation == Migration })
	for _, want := range []string{"tls and s3", "latency and migration"} {
		if err := m.checkPairs(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("without their cells: got %v, want %q", err, want)
		}
	}
}
