package benchmarks

import "time"

// These are the contended benchmarks with 5 ms of work under the lock.
var (
	holdTable     = withHold("RedisHold", contendedTable)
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
