package fencing

import (
	"context"
	"fmt"
	"strings"
)

// batchMySQL is checkMySQL for several resources. It leaves a call that may be nested to checkMySQL.
func batchMySQL(ctx context.Context, tx MySQLConn, mode Mode, table string, rs Resources) (passed bool, err error) {
	keys := rs.keys(callKey{goroutine: goroutineID(), table: table})
	for _, key := range keys {
		if outer, err := findOuter(ctx, tx, mode, key); outer != nil || err != nil {
			return false, err
		}
	}
	reply, err := lockMySQLRows(ctx, tx, table, rs)
	if err != nil {
		return false, err
	}
	connection, rest, _ := strings.Cut(reply, " ")
	database, stored, _ := strings.Cut(rest, " ")
	if !rs.areStored(stored) {
		return false, nil
	}
	checked := &mysqlTransaction{tx: tx, mode: mode, connection: connection, database: database}
	for _, key := range keys {
		checked.remember(key)
	}
	return true, nil
}

// lockMySQLRows is lockMySQLRow for several resources. The reply is mysqlSession, followed by the
// stored tokens.
func lockMySQLRows(ctx context.Context, tx MySQLConn, table string, rs Resources) (reply string, err error) {
	values := make([]string, len(rs))
	reads := make([]string, len(rs))
	var raiseArgs, readArgs []any
	for i, r := range rs {
		name, token := fmt.Sprintf("X'%x'", r.Name), r.Token.String()
		if tx.Wrapped() {
			name, token = "?", "?"
			raiseArgs = append(raiseArgs, []byte(r.Name), int64(r.Token))
			readArgs = append(readArgs, []byte(r.Name))
		}
		values[i] = "(" + name + ", " + token + ")"
		// With IN, the server may scan the table, and lock the rows of other resources.
		reads[i] = "(SELECT token FROM " + table + " WHERE resource = " + name + " FOR UPDATE)"
	}
	raise := strings.Replace(MySQL.For(table).Raise, "(?, ?)", strings.Join(values, ", "), 1)
	if err := tx.Exec(ctx, raise, raiseArgs...); err != nil {
		return "", err
	}
	err = tx.Scan(ctx, &reply, "SELECT CONCAT_WS(' ', "+mysqlSession+", "+strings.Join(reads, ", ")+")", readArgs...)
	return reply, err
}
