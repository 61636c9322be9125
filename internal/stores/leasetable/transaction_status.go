package leasetable

import (
	sqldriver "database/sql/driver"
	"reflect"
)

// database/sql has no call for a connection's transaction status, and asking the server would double
// the round trips. The usual drivers keep the status of the last reply in a private field, which this
// file reads. If a driver renames that field, its status is unknown, which is slower but as safe.

// statusFields has the path to that field, and its meaning, by the package of the driver's connection.
var statusFields = map[string]struct {
	path   []string
	decode func(uint64) TxStatus
}{
	"github.com/jackc/pgx/v5/stdlib": {[]string{"conn", "pgConn", "txStatus"}, PostgresTxStatus},
	"github.com/lib/pq":              {[]string{"txnStatus"}, PostgresTxStatus},
	"github.com/go-sql-driver/mysql": {[]string{"status"}, mysqlTxStatus},
}

// PostgresTxStatus decodes the indicator in the message ReadyForQuery.
func PostgresTxStatus(indicator uint64) TxStatus {
	if indicator == 'I' {
		return TxIdle
	}
	return TxOpen
}

// mysqlTxStatus decodes the status flags in an OK packet.
func mysqlTxStatus(flags uint64) TxStatus {
	const inTransaction, autocommit = 1, 2
	switch {
	case flags&inTransaction != 0:
		return TxOpen
	case flags&autocommit == 0:
		return TxNoAutocommit
	}
	return TxIdle
}

// maxWrappers limits the search for the driver's connection inside wrappers, such as those for tracing.
const maxWrappers = 4

// txStatusOf returns the status of a driver's connection, which may be wrapped.
func txStatusOf(conn any) TxStatus {
	v := dereference(reflect.ValueOf(conn))
	for wrappers := 0; v.Kind() == reflect.Struct && wrappers <= maxWrappers; wrappers++ {
		field, known := statusFields[v.Type().PkgPath()]
		if !known {
			v = wrappedConn(v)
			continue
		}
		for _, name := range field.path {
			if v.Kind() != reflect.Struct {
				return TxUnknown
			}
			v = dereference(v.FieldByName(name))
		}
		if v.CanUint() {
			return field.decode(v.Uint())
		}
		break
	}
	return TxUnknown
}

// wrappedConn returns the connection in a wrapper's fields. With several, as in a driver that routes
// statements, it returns the zero Value.
func wrappedConn(wrapper reflect.Value) (conn reflect.Value) {
	for _, field := range wrapper.Fields() {
		if field.Type().Implements(reflect.TypeFor[sqldriver.Conn]()) {
			if conn.IsValid() {
				return reflect.Value{}
			}
			conn = field
		}
	}
	return dereference(conn)
}

func dereference(v reflect.Value) reflect.Value {
	for v.Kind() == reflect.Pointer || v.Kind() == reflect.Interface {
		v = v.Elem()
	}
	return v
}
