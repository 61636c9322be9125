package benchmarks

import (
	"testing"
	"time"
)

// These are the contended benchmarks with 5 ms of work under the lock.
var (
	holdTable     = withHold("Hold", contendedTable)
	etcdHoldTable = withHold("EtcdHold", etcdContendedTable)
	zkHoldTable   = withHold("ZooKeeperHold", zkContendedTable)
	pgHoldTable   = withHold("PostgresHold", pgContendedTable)
	redlockHold   = withHold("RedlockHold", redlockCrowd)
	sqlHoldTable  = withHold("SQLTableHold", &table{columns: queuedColumns(sqlBare), rows: sqlRows})
)

const holdTime = 5 * time.Millisecond

func withHold(name string, t *table) *table {
	return &table{name: name, columns: t.columns, rows: t.rows, hold: holdTime}
}

func BenchmarkHold(b *testing.B)          { contend(b, holdTable, server(b), 8) }
func BenchmarkEtcdHold(b *testing.B)      { contend(b, etcdHoldTable, etcdServer(b), 8) }
func BenchmarkZooKeeperHold(b *testing.B) { contend(b, zkHoldTable, zkServer(b), 8) }
func BenchmarkPostgresHold(b *testing.B)  { contend(b, pgHoldTable, pgServer(b), 8) }
func BenchmarkSQLTableHold(b *testing.B)  { contend(b, sqlHoldTable, sqlServer(b), 8) }

func BenchmarkRedlockHold(b *testing.B) {
	_, addr := fiveServers(b)
	contend(b, redlockHold, addr, 8)
}
