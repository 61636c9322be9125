package catalog

import (
	"database/sql"
	"testing"
)

// ExecSQL opens a database until the end of the test, and runs the statements. It keeps no
// idle connection, so the result outlives restarts, and a transaction needs BeginTx.
func ExecSQL(t testing.TB, driver, source string, statements ...string) *sql.DB {
	t.Helper()
	db, err := sql.Open(driver, source)
	must(t, err)
	t.Cleanup(func() { _ = db.Close() })
	db.SetMaxIdleConns(0)
	for _, s := range statements {
		_, err := db.ExecContext(bounded(t), s)
		must(t, err)
	}
	return db
}
